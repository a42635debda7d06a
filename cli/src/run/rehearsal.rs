//! Adapts a member's flags if its data directory holds a rehearsal.

use std::path::Path;

use anyhow::ensure;
use quorate_operations::rehearsal::Rehearsal;

use crate::flags::commands::ApiFlags;

const PLUGIN: &str = "ValidatingAdmissionPolicy";

pub(super) fn adapt(flags: &ApiFlags, data_dir: &Path, pki_dir: &Path) -> anyhow::Result<ApiFlags> {
    let Some(rehearsal) = Rehearsal::read(pki_dir)? else {
        let is_marked = Rehearsal::read(&data_dir.join("pki"))?.is_some();
        ensure!(
            !is_marked,
            "--pki-dir: {} holds a rehearsal, which has CAs of its own; leave the flag out",
            data_dir.display()
        );
        return Ok(flags.clone());
    };

    ensure!(flags.virtual_ip.is_none(), "--virtual-ip: a rehearsal takes no address; leave the flag out");
    ensure!(
        !flags.admission.disable_admission_plugins.iter().any(|name| name == PLUGIN),
        "--disable-admission-plugins: a rehearsal needs {PLUGIN} to keep pods from starting"
    );

    // The restored store still names production's CA.
    let mut flags = ApiFlags { replace_pki: true, ..flags.clone() };
    flags.backup.rehearsal = Some(rehearsal);
    Ok(flags)
}
