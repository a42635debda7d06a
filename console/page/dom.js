// Views return trees of `h(...)`, and `patch` updates the document in place, so that focus, selection and scroll
// positions survive. Strings become text nodes and attribute values only: nothing here parses markup.

const SVG = 'http://www.w3.org/2000/svg';
const SVG_TAGS = new Set(['svg', 'path', 'rect', 'title']);

/**
 * `selector` is `tag.class.class`. Properties are attributes, except for `on…` handlers, `value`, `vars` (CSS custom
 * properties, which the content security policy allows), `after` (called with the patched element) and `key` (an
 * element whose key changes is replaced). A child that is false or null keeps its place as an empty text node.
 */
export function h(selector, ...rest) {
  const [tag, ...classes] = selector.split('.');
  const hasProps = rest[0]?.constructor === Object;
  const props = hasProps ? rest.shift() : {};
  props.class = [...classes, props.class].filter(Boolean).join(' ') || null;
  const children = rest.flat(Infinity).map((child) => (child instanceof Tree ? child : text(child)));
  return new Tree(tag || 'div', props, children);
}

class Tree {
  constructor(tag, props, children) {
    Object.assign(this, { tag, props, children });
  }
}

const text = (value) => (value === false || value == null ? '' : String(value));

export function patch(parent, children) {
  let node = parent.firstChild;
  for (const child of children) {
    if (!node || !fits(node, child)) {
      const fresh = create(child);
      if (node) node.replaceWith(fresh);
      else parent.append(fresh);
      node = fresh;
    }
    if (child instanceof Tree) update(node, child);
    else if (node.data !== child) write(node, child);
    node = node.nextSibling;
  }
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

/** Appending keeps the user's selection in a log that grows. */
function write(node, data) {
  if (data.startsWith(node.data)) node.appendData(data.slice(node.length));
  else node.data = data;
}

function fits(node, child) {
  if (!(child instanceof Tree)) return node.nodeType === Node.TEXT_NODE;
  return node.localName === child.tag && node.props.key === child.props.key;
}

function create(child) {
  if (!(child instanceof Tree)) return document.createTextNode(child);
  return SVG_TAGS.has(child.tag) ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
}

function update(element, { props, children }) {
  const before = element.props ?? {};
  for (const name of Object.keys({ ...before, ...props })) {
    if (before[name] !== props[name]) set(element, name, props[name]);
  }
  element.props = props;
  patch(element, children);
  props.after?.(element);
}

function set(element, name, value) {
  if (name === 'key' || name === 'after') return;
  if (name.startsWith('on')) element[name] = value ?? null;
  else if (name === 'value') element.value = value ?? '';
  else if (name === 'vars') Object.entries(value ?? {}).forEach(([key, it]) => element.style.setProperty(`--${key}`, it));
  else if (value == null) element.removeAttribute(name);
  else element.setAttribute(name, value);
}
