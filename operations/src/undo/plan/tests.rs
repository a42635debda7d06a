use quorate_reflector::client::Resource;
use serde_json::json;

use super::*;
use crate::undo::past::Item;

const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";

/// Its uid is its name.
fn object(api_version: &str, kind: &str, name: &str, mut object: Value) -> Wanted {
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    for (key, value) in [("name", name), ("uid", name), ("namespace", "n")] {
        object["metadata"][key] = value.into();
    }
    Wanted { resource: Resource::owned(api_version.to_owned(), kind.to_lowercase() + "s", kind.to_owned()), object }
}

impl Wanted {
    fn with(&self, path: &str, value: impl Into<Value>) -> Self {
        let mut changed = self.clone();
        *path.split('.').fold(&mut changed.object, |parent, key| &mut parent[key]) = value.into();
        changed
    }

    fn owned_by(&self, owner: &Self) -> Self {
        let reference =
            json!({"kind": owner.resource.kind, "name": owner.name(), "uid": owner.uid(), "controller": true});
        self.with("metadata.ownerReferences", json!([reference]))
    }
}

fn namespace() -> Wanted {
    object("v1", "Namespace", "n", json!({}))
}

fn claim(name: &str) -> Wanted {
    object("v1", "PersistentVolumeClaim", name, json!({"spec": {"volumeName": "v"}, "status": {"phase": "Bound"}}))
}

fn volume(policy: &str, claim: &str) -> Wanted {
    let annotations = json!({"pv.kubernetes.io/provisioned-by": "quorate.io/local", "quorate.io/node": "one"});
    let spec =
        json!({"persistentVolumeReclaimPolicy": policy, "claimRef": {"namespace": "n", "name": claim, "uid": claim}});
    object("v1", "PersistentVolume", "v", json!({"metadata": {"annotations": annotations}, "spec": spec}))
}

fn set(replicas: u32, when_scaled: &str) -> Wanted {
    let templates = json!([{"metadata": {"name": "data"}}]);
    let spec = json!({"replicas": replicas, RETENTION: {"whenScaled": when_scaled}, "volumeClaimTemplates": templates});
    object("apps/v1", "StatefulSet", "db", json!({"spec": spec}))
}

fn database() -> Wanted {
    object("example.com/v1", "Database", "orders", json!({"metadata": {"generation": 7}, "spec": {"instances": 1}}))
}

fn facts(former: &[Wanted], today: &[Wanted]) -> Facts {
    let of_kind = |kind: &str| today.iter().filter(|it| it.kind().1 == kind).map(|it| it.object.clone()).collect();
    let mut facts = Facts::default();
    let stow = |it: &Wanted| Wanted { object: facts.stash.stow(it.object.clone()).unwrap(), ..it.clone() };
    let outlines: Vec<Wanted> = today.iter().map(stow).collect();
    facts.wanted = former.iter().map(stow).collect();
    let live = &mut facts.live;

    live.objects = outlines.iter().map(|it| (it.name().to_owned(), it.object.clone())).collect();
    live.claims = Some(of_kind("PersistentVolumeClaim"));
    live.stateful_sets = of_kind("StatefulSet");
    live.autoscalers = of_kind("HorizontalPodAutoscaler");
    live.helm_records = outlines;
    live.volumes.insert("v".to_owned(), live.objects.get("v").cloned());
    facts
}

impl Facts {
    /// These versions were written in turn, and then the last one was deleted.
    fn deleted_after(mut self, versions: &[Wanted]) -> Self {
        let deletion = versions.last().map(|last| (last, Value::Null));
        for (revision, (of, object)) in (1..).zip(versions.iter().map(|it| (it, it.object.clone())).chain(deletion)) {
            self.later.add(vec![Item {
                group: of.kind().0.to_owned(),
                resource: of.resource.plural.to_string(),
                name: of.name().to_owned(),
                revision,
                time: Some("t".to_owned()),
                object: self.stash.stow(object).unwrap(),
            }]);
        }
        self
    }

    fn named(mut self) -> Self {
        self.named = Some(self.wanted[0].uid().to_owned());
        self.others = self.wanted.split_off(1);
        self.add_data_of_named();
        self
    }

    /// With whole steps.
    fn plan_with(&self, options: Options) -> Plan {
        let plan = plan(self, options, Timestamp::UNIX_EPOCH).unwrap();
        Plan { steps: plan.steps.iter().map(|step| step.whole(&self.stash).unwrap()).collect(), ..plan }
    }

    fn plan(&self) -> Plan {
        self.plan_with(Options::default())
    }

    fn refusal(&self) -> String {
        plan(self, Options::default(), Timestamp::UNIX_EPOCH).unwrap_err().to_string()
    }
}

impl Plan {
    fn actions(&self) -> String {
        let action = |step: &Step| {
            let verb = match (&step.action, &step.volume) {
                (Action::Create, Some(_)) => "create and bind",
                (_, Some(_)) => "bind",
                (Action::Create, _) => "create",
                (Action::Update(_), _) => "update",
                (Action::Hold, _) => "hold",
                (Action::Keep | Action::Skip(_), _) => return None,
            };
            Some(format!("{verb} {}", step.wanted.name()))
        };
        self.steps.iter().filter_map(action).collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn dependents_come_first_and_nothing_runs_twice() {
    let web = object("apps/v1", "Deployment", "web", json!({}));
    let replicas = object("apps/v1", "ReplicaSet", "set", json!({})).owned_by(&web);
    let job =
        object("batch/v1", "Job", "job", json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}));
    let all = [
        object("v1", "ResourceQuota", "quota", json!({})),
        object("v1", "Pod", "pod", json!({})).owned_by(&replicas),
        object("v1", "ConfigMap", "result", json!({})).owned_by(&job),
        object("v1", "Secret", "password", json!({})).owned_by(&web),
        web,
        replicas,
        job,
    ];

    let plan = facts(&all, &[]).plan();
    assert_eq!(plan.actions(), "create password, create quota, create set, create web");
    assert!(plan.steps.iter().all(|step| owners(&step.body).is_empty()), "the collector would delete it");
}

#[test]
fn whatever_may_govern_pods_comes_before_them() {
    let all = [
        database(),
        object("apps/v1", "StatefulSet", "db", json!({})).owned_by(&database()),
        object("v1", "Pod", "pod", json!({})).with("spec.restartPolicy", "Always"),
        object("example.com/v1", "Sidecar", "sidecar", json!({})),
        object("policy/v1", "PodDisruptionBudget", "budget", json!({})),
        object("example.com/v1", "MeshNetworkPolicy", "mesh", json!({})),
        object("v1", "LimitRange", "limits", json!({})),
        object("networking.k8s.io/v1", "NetworkPolicy", "deny", json!({})),
        object("rbac.authorization.k8s.io/v1", "RoleBinding", "binding", json!({})),
        object("v1", "ServiceAccount", "account", json!({})),
        namespace(),
    ];

    let order = facts(&all, &[]).plan().actions().replace("create ", "");
    assert_eq!(order, "n, account, deny, binding, mesh, limits, sidecar, budget, db, orders, pod");
}

#[test]
fn nothing_comes_back_in_a_state_that_gets_it_deleted() {
    let foreign = volume("Delete", "c").with("metadata.annotations", json!({})).owned_by(&database());
    let plan = facts(&[foreign], &[]).plan();
    let body = &plan.steps[0].body;

    assert_eq!(
        body["spec"],
        json!({"persistentVolumeReclaimPolicy": "Retain", "claimRef": {"namespace": "n", "name": "c"}})
    );
    assert!(owners(body).is_empty() && plan.uids.is_empty());
    assert_eq!(facts(&[volume("Delete", "c")], &[]).plan().actions(), "hold v");
}

#[test]
fn a_namespace_that_is_still_being_deleted_is_waited_for() {
    let deleting = |wanted: Wanted| wanted.with("metadata.deletionTimestamp", "t");
    assert!(facts(&[deleting(namespace())], &[]).refusal().ends_with("choose a time before t"));

    for (today, wanted) in [(Some(deleting(namespace()).object), "wait until"), (None, "does not exist")] {
        let mut facts = facts(&[claim("c")], &[]);
        facts.live.namespace = Some(today);
        assert!(facts.refusal().contains(wanted));
    }
}

#[test]
fn a_stuck_object_holds_back_only_what_depends_on_it() {
    let deleting = |wanted: &Wanted| wanted.with("metadata.deletionTimestamp", "t");
    let map = object("v1", "ConfigMap", "map", json!({}));
    let secret = object("v1", "Secret", "password", json!({})).owned_by(&database());
    let (db, data) = (set(1, "Retain"), claim("data-db-0"));
    let volumes = json!([{"persistentVolumeClaim": {"claimName": "data-db-0"}}]);
    let web = object("apps/v1", "Deployment", "web", json!({})).with("spec.template.spec.volumes", volumes);
    let cases = [
        (vec![map.clone(), database()], vec![deleting(&map)], "hold map, create orders"),
        (vec![secret.clone(), database()], vec![deleting(&secret)], "hold password, hold orders"),
        (vec![secret, database()], vec![deleting(&database())], "hold password, hold orders"),
        (vec![data.clone(), db.clone()], vec![deleting(&data)], "hold data-db-0, hold db"),
        (
            vec![data.clone(), web.clone()],
            vec![deleting(&data), web.with("spec.paused", true)],
            "hold data-db-0, hold web",
        ),
        (vec![data.owned_by(&db), db.clone()], vec![data.owned_by(&db)], "hold data-db-0, hold db"),
        (vec![set(2, "Delete")], vec![set(1, "Delete").with("status.replicas", 2)], "hold db"),
    ];
    for (mut former, today, wanted) in cases {
        former.push(object("v1", "ServiceAccount", "other", json!({})));
        let plan = facts(&former, &today).plan_with(Options { allow_empty_volumes: true, ..Options::default() });
        assert_eq!(plan.actions(), format!("create other, {wanted}"), "{today:?}");
    }

    let mut unreadable = facts(&[map, database()], &[]);
    unreadable.live.unreadable.insert("orders".to_owned(), "its conversion webhook is down".to_owned());
    assert_eq!(unreadable.plan().actions(), "create map, hold orders");
}

#[test]
fn a_status_that_may_be_stale_is_restored_only_by_name() {
    let stale = || Facts { lacks_later: true, ..facts(&[database().with("status.phase", "Seeding")], &[]) };

    assert_eq!(stale().plan().actions(), "hold orders");
    assert_eq!(stale().named().plan().actions(), "create orders");
}

#[test]
fn no_write_makes_a_controller_delete_a_claim() {
    let spec = json!({"scaleTargetRef": {"kind": "StatefulSet", "name": "db"}, "maxReplicas": 1});
    let autoscaler = object("autoscaling/v2", "HorizontalPodAutoscaler", "scaler", json!({"spec": spec}));
    let grown = database().with("spec.instances", 3);
    let cases = [
        (set(1, "Delete"), vec![set(3, "Delete")], ""),
        (set(3, "Delete"), vec![set(3, "Delete").with("spec.ordinals.start", 1)], ""),
        (set(3, "Delete"), vec![set(3, "Retain")], ""),
        (set(1, "Retain"), vec![set(3, "Retain")], "update db"),
        (set(1, "Retain"), vec![set(3, "Retain"), autoscaler.clone()], ""),
        (autoscaler.clone(), vec![set(3, "Delete")], "hold scaler"),
        (autoscaler, vec![set(3, "Retain")], "create scaler"),
        (database(), vec![grown.clone()], "update orders"),
        (database(), vec![claim("new").owned_by(&grown), grown.clone()], "hold orders"),
        (database(), vec![claim("data-db-2"), set(3, "Retain").owned_by(&grown), grown], "hold orders"),
    ];
    for (former, today, wanted) in cases {
        assert_eq!(facts(&[former], &today).plan().actions(), wanted, "{today:?}");
    }

    let beside_orphans = facts(&[set(1, "Delete")], &[claim("data-db-2")]).plan();
    assert_eq!(beside_orphans.steps[0].body["spec"], set(1, "Retain").object["spec"]);
    let disowned = facts(&[database(), claim("c").owned_by(&database())], &[database(), claim("c")]).plan();
    assert!(!disowned.has_changes());
}

#[test]
fn a_workload_starts_only_with_its_data() {
    let former = [set(1, "Retain"), claim("data-db-0"), claim("unrelated")];
    let retained = volume("Retain", "data-db-0");
    let pending = claim("data-db-0").with("metadata.uid", "new").with("status.phase", "Pending");
    let cases = [
        (vec![retained.clone()], "create and bind data-db-0, create db"),
        (vec![retained.clone(), pending.clone()], "bind data-db-0, create db"),
        (vec![retained, pending.with("spec.volumeName", "other")], "hold db"),
        (vec![volume("Retain", "other")], "hold data-db-0, hold db"),
        (vec![set(0, "Retain")], "hold data-db-0, hold db"),
        (vec![], "hold data-db-0, hold db"),
    ];
    for (today, wanted) in cases {
        assert_eq!(facts(&former, &today).named().plan().actions(), wanted, "{today:?}");
    }

    let empty = facts(&former, &[]).named().plan_with(Options { allow_empty_volumes: true, ..Options::default() });
    assert_eq!(empty.actions(), "create data-db-0, create db");
    assert_eq!(empty.steps[0].body["spec"], json!({}));

    let mut unreadable = facts(&former, &[]).named();
    unreadable.live.volumes.clear();
    assert_eq!(unreadable.plan().steps[0].body["spec"], json!({"volumeName": "v"}));

    let operated = [database(), set(1, "Retain").owned_by(&database()), claim("data-db-0")];
    assert_eq!(facts(&operated, &[]).plan().actions(), "hold data-db-0, hold db, hold orders");
}

#[test]
fn the_trash_opens_only_for_the_claim_and_the_namespace_that_had_the_volume() {
    let actions = |claim: Wanted, today: Wanted, allow_newer_namespace| {
        let entry = json!({"claim": "n/c", "since": "2026-01-02T00:00:00Z", "expires": "2026-01-03T00:00:00Z"});
        let node =
            json!({"metadata": {"name": "one", "annotations": {"trash.volumes.quorate.io/v.0": entry.to_string()}}});
        let mut facts = facts(&[claim, namespace()], &[]).named().deleted_after(&[volume("Delete", "c")]);
        facts.live.nodes.insert("one".to_owned(), Some(node));
        facts.live.namespace = Some(Some(today.object));
        facts.plan_with(Options { allow_newer_namespace, ..Options::default() }).actions()
    };
    let newer = namespace().with("metadata.uid", "newer");
    let restored = newer.with("metadata.annotations", json!({body::ORIGIN: "n"}));

    assert_eq!(actions(claim("c"), namespace(), false), "create and bind c");
    assert_eq!(actions(claim("c"), restored, false), "create and bind c");
    assert_eq!(actions(claim("c"), newer.clone(), false), "hold c");
    assert_eq!(actions(claim("c"), newer, true), "create and bind c");
    assert_eq!(actions(claim("c").with("metadata.uid", "namesake"), namespace(), true), "create c");
}

#[test]
fn a_purged_volume_comes_back_from_its_backup() {
    let mut purged = volume("Delete", "c");
    purged.object["metadata"]["annotations"]["volumes.quorate.io/backups"] = r#"{"last": {"time": "noon"}}"#.into();
    let mut facts = facts(&[namespace(), claim("c")], &[]).deleted_after(&[purged]);
    facts.live.nodes.insert("one".to_owned(), Some(json!({})));
    facts.live.namespace = Some(None);

    assert_eq!(facts.plan().actions(), "create n, create and bind c");
    assert!(facts.plan().to_string().contains("until its node has restored its backup of noon"));
}

#[test]
fn a_job_runs_again_only_if_none_of_its_work_was_done() {
    let job = object("batch/v1", "Job", "job", json!({}));
    let complete = job.with("status.conditions", json!([{"type": "Complete", "status": "True"}]));
    let former = || facts(std::slice::from_ref(&job), &[]);
    let after = |last: Wanted| former().deleted_after(&[job.clone(), last]).plan().actions();

    assert_eq!(after(job.clone()), "create job");
    assert_eq!(after(complete.with("metadata.uid", "restored")), "");
    assert_eq!(after(complete), "");
    assert_eq!(after(job.with("status.succeeded", 2)), "hold job");
    assert_eq!(former().plan().actions(), "hold job");
    assert_eq!(former().named().plan().actions(), "create job");
}

#[test]
fn a_custom_resource_gets_its_last_status_from_before_the_teardown() {
    let status =
        |own, other| json!({"seeded": true, "observedGeneration": own, "conditions": [{"observedGeneration": other}]});
    let facts = facts(&[database()], &[]).deleted_after(&[
        database(),
        database().with("status", status(7, 6)),
        namespace().with("metadata.deletionTimestamp", "t"),
        database().with("status.phase", "Failed"),
    ]);

    assert_eq!(facts.plan().steps[0].body["status"], status(1, 0));
    assert_eq!(
        facts.plan_with(Options { without_status: true, ..Options::default() }).steps[0].body.get("status"),
        None
    );
}

#[test]
fn what_a_controller_owns_is_restored_only_by_name() {
    let secret = object("v1", "Secret", "password", json!({})).owned_by(&database());
    let lock = object("v1", "Endpoints", "lock", json!({})).with("metadata.annotations.leader", "db-0");
    let request = object("example.com/v1", "Request", "request", json!({})).owned_by(&database());
    let today = [database(), secret.with("data.k", "YQ=="), lock.with("metadata.annotations.leader", "db-1")];

    for (former, wanted) in [(secret, "update password"), (lock, "update lock"), (request, "create request")] {
        let facts = facts(&[former, database()], &today);
        assert_eq!(facts.plan().actions(), "");
        assert_eq!(facts.named().plan().actions(), wanted);
    }
}

#[test]
fn only_deleted_changes_nothing_that_exists() {
    let map = object("v1", "ConfigMap", "map", json!({}));
    let plan = facts(&[database(), map.owned_by(&database())], &[map.with("data.k", "v")])
        .plan_with(Options { only_deleted: true, ..Options::default() });

    assert_eq!(plan.actions(), "create orders");
    assert!(plan.steps.iter().all(|step| owners(&step.wanted.object).is_empty() && !step.may_overwrite));
}

#[test]
fn a_helm_release_is_rolled_back_once() {
    let record = |revision: u32, config: &str, status: &str| {
        let labels = json!({"owner": "helm", "name": "site", "version": revision.to_string()});
        let name = format!("sh.helm.release.v1.site.v{revision}");
        let secret = object("v1", "Secret", &name, json!({"metadata": {"labels": labels}}));
        helm::encode(&secret, json!({"version": revision, "config": config}), status).unwrap()
    };
    let written = |status: &str, today: &[Wanted]| {
        let plan = facts(&[record(1, "old", status)], today).plan();
        let releases = plan.steps.iter().filter(|step| step.writes()).map(|step| helm::decode(&step.wanted).unwrap());
        releases
            .map(|it| format!("{} {} {}", it["version"], text(&it, "/config"), text(&it, "/info/status")))
            .collect::<Vec<_>>()
    };
    let upgraded = record(2, "new", "deployed");

    assert_eq!(
        written("deployed", &[record(1, "old", "superseded"), upgraded.clone()]),
        ["3 old deployed", "2 new superseded"]
    );
    assert_eq!(written("deployed", &[upgraded.clone(), record(3, "old", "deployed")]), ["2 new superseded"]);
    assert_eq!(written("deployed", &[record(3, "old", "deployed")]), [""; 0]);
    assert_eq!(written("deployed", &[record(1, "old", "uninstalled")]), ["2 old deployed"]);
    assert_eq!(written("pending-install", &[]), ["1 old failed"]);
    assert_eq!(facts(&[record(1, "old", "deployed")], &[upgraded.with("data.release", "?")]).plan().held(), 1);
}

#[test]
fn a_service_keeps_its_immutable_health_check_port() {
    let former =
        object("v1", "Service", "lb", json!({"spec": {"clusterIP": "10.96.0.9", "healthCheckNodePort": 30500}}));
    let today = former.with("spec.healthCheckNodePort", 31400);

    assert!(!facts(&[former], &[today]).plan().has_changes());
}
