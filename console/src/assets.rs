//! The files of the page.

macro_rules! embed {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("../page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embed![
    "index.html",
    "icon.svg",
    "theme.css",
    "layout.css",
    "widgets.css",
    "main.js",
    "detail.js",
    "dom.js",
    "federation.js",
    "format.js",
    "keys.js",
    "lists.js",
    "lookup.js",
    "overview.js",
    "route.js",
    "store.js",
    "table.js",
    "theme.js",
    "timeline.js",
    "widgets.js",
    "zones.js",
];

/// The content type and content of a file.
pub(crate) fn find(name: &str) -> Option<(&'static str, &'static str)> {
    let (_, content) = FILES.iter().find(|(own, _)| *own == name)?;
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some((content_type, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_page_is_embedded() {
        for entry in std::fs::read_dir("page").unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            assert!(find(&name).is_some(), "add {name} to FILES");
        }
    }

    #[test]
    fn the_page_parses_no_markup_and_names_no_other_host() {
        for (name, content) in FILES {
            let content = content.replace("http://www.w3.org/2000/svg", "");
            for word in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "://"] {
                assert!(!content.contains(word), "{name} contains {word}");
            }
        }
    }
}
