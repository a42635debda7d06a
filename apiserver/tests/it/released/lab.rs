//! The public items of `quorate-lab`.

use super::members;

const _: () = {
    use quorate_lab::answer;
};
const _: () = {
    use quorate_lab::authority::Authority;
};
const _: () = {
    use quorate_lab::await_until::{await_true, await_uninterrupted, await_until};
};
const _: () = {
    use quorate_lab::interrupt::{check, watch};
};
const _: () = {
    use quorate_lab::lab::{EVICTION_HARD, FABRIC, Lab, cgroups, clean, leftovers};
};
const _: () = {
    use quorate_lab::port::free_port;
};
const _: () = {
    use quorate_lab::process::{Process, run, run_words};
};
const _: () = {
    use quorate_lab::programs::{cache_dir, on_path, quorate_binary, repository, upstream};
};
const _: () = {
    use quorate_lab::small_disk::{SmallDisk, is_done_elsewhere};
};

members! {
    quorate_lab::authority::Authority { ca certificate key } [create]
    quorate_lab::lab::Lab { dir } [enter ended_in_order keep_files has_namespaces member_address namespace port
        cgroup_root add_node]
    quorate_lab::process::Process { name log } [spawn id signal ended was_killed is_running ask_to_end stop kill
        stop_well log_tail]
    quorate_lab::small_disk::SmallDisk {} [mount ballast fill free]
}
