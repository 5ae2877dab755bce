//! The manifests for Kubernetes. They are read with the types of the Kubernetes interface, which finds unknown fields and
//! wrong values. Then the program runs with their settings, and answers the probes. No cluster is needed.

use std::path::Path;
use std::process::{Command, Stdio};

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Container, HTTPGetAction, Probe, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use rustix::process::Signal;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::deployment::container::read_only;
use crate::deployment::{hand_over, open_directory};
use crate::support::page::block_after;
use crate::support::{Folder, Run as _, Running, pactum, path_with, programs, read, run};

const FOLDER: &str = "coordinator/deploy/kubernetes";
const MAJORITY: &str = "coordinator/deploy/kubernetes/majority";

/// The documents of all resources in a folder's kustomization.
fn documents(folder: &str) -> Vec<Value> {
    let kustomization: Value =
        serde_saphyr::from_str(&read(&format!("{folder}/kustomization.yaml"))).unwrap();
    let files = kustomization["resources"].as_array().unwrap().iter().map(|file| file.as_str().unwrap());
    files.flat_map(|file| documents_in(&format!("{folder}/{file}"))).collect()
}

pub(crate) fn documents_in(file: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(&read(file)).unwrap()
}

/// Reads a manifest strictly: each of its fields must exist in the type.
fn typed<T: DeserializeOwned + Serialize>(manifest: &Value) -> T {
    let read: T =
        serde_json::from_value(manifest.clone()).unwrap_or_else(|error| panic!("{error}: {manifest}"));
    let known = serde_json::to_value(&read).unwrap();
    assert_eq!(&known, manifest, "a field is unknown");
    read
}

fn of_kind<T: DeserializeOwned + Serialize>(folder: &str, kind: &str) -> Vec<T> {
    documents(folder).iter().filter(|one| one["kind"] == kind).map(typed).collect()
}

fn coordinators() -> StatefulSet {
    of_kind(FOLDER, "StatefulSet").pop().unwrap()
}

fn container(set: &StatefulSet) -> &Container {
    &set.spec.as_ref().unwrap().template.spec.as_ref().unwrap().containers[0]
}

/// Checks a folder with one set of pods, and returns that.
fn fitting_together(folder: &str, replicas: i32, services_count: usize) -> StatefulSet {
    let set: StatefulSet = of_kind(folder, "StatefulSet").pop().unwrap();
    let spec = set.spec.as_ref().unwrap();
    let labels = spec.template.metadata.as_ref().unwrap().labels.clone();
    assert!(labels.is_some() && spec.selector.match_labels == labels);
    assert_eq!(spec.replicas, Some(replicas));

    let services: Vec<Service> = of_kind(folder, "Service");
    assert_eq!(services.len(), services_count);
    let ports = container(&set).ports.as_ref().unwrap();
    for service in &services {
        let service = service.spec.as_ref().unwrap();
        assert_eq!(service.selector, labels);
        for port in service.ports.as_ref().unwrap() {
            let Some(IntOrString::String(name)) = &port.target_port else { panic!("{port:?}") };
            let target = ports.iter().find(|port| port.name.as_ref() == Some(name)).unwrap();
            assert_eq!(target.container_port, port.port);
        }
    }
    let names: Vec<_> = services.iter().map(|service| service.metadata.name.clone().unwrap()).collect();
    assert!(names.contains(spec.service_name.as_ref().unwrap()), "{names:?}");

    let budgets: Vec<PodDisruptionBudget> = of_kind(folder, "PodDisruptionBudget");
    assert_eq!(budgets[0].spec.as_ref().unwrap().selector.as_ref().unwrap().match_labels, labels);
    assert_eq!(budgets[0].spec.as_ref().unwrap().max_unavailable, Some(IntOrString::Int(1)));
    assert_eq!(documents(folder).len(), 1 + services.len() + budgets.len(), "a kind is not checked");
    set
}

#[test]
fn the_manifests_are_valid_and_fit_together() {
    fitting_together(FOLDER, 2, 2);
    let kustomization = read(&format!("{FOLDER}/kustomization.yaml"));
    assert!(kustomization.contains(&format!("newTag: {}\n", env!("CARGO_PKG_VERSION"))));
}

#[test]
fn the_servers_of_a_majority_are_valid_and_have_the_addresses_of_the_manual() {
    let set = fitting_together(MAJORITY, 3, 1);
    let (name, spec) = (set.metadata.name.as_ref().unwrap(), set.spec.as_ref().unwrap());
    let pod = serde_json::to_value(&spec.template).unwrap();
    let apart =
        &pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(apart["labelSelector"]["matchLabels"], pod["metadata"]["labels"]);
    let postgres = &pod["spec"]["containers"][0];
    let claim = spec.volume_claim_templates.as_ref().unwrap()[0].metadata.name.as_deref();
    assert_eq!(postgres["volumeMounts"][0]["name"].as_str(), claim);

    let page = read("docs/databases/majority.md");
    let block = block_after(&page, "## Kubernetes", "sh");
    let (user, secret) = (&postgres["env"][0]["value"], &postgres["env"][1]["valueFrom"]["secretKeyRef"]);
    let [user, secret, key] = [user, &secret["name"], &secret["key"]].map(|text| text.as_str().unwrap());
    assert!(block.contains(&format!("generic {secret} --from-file {key}\n")), "{block}");
    let made = Folder::new();
    let script: Vec<&str> = block.lines().filter(|line| !line.starts_with("kubectl ")).collect();
    Command::new("sh").args(["-ec", &script.join("\n")]).current_dir(&made).run().exits(0);
    let [password, urls] = [key, "log-url"].map(|file| made.read(file));
    let service = spec.service_name.as_ref().unwrap();
    let expected = [0, 1, 2].map(|pod| format!("postgres://{user}:{password}@{name}-{pod}.{service}/{user}"));
    assert_eq!(urls.lines().collect::<Vec<_>>(), expected);
}

/// Makes the secrets as docs/operations/install.md says, and puts them where the manifest mounts them, below `root`.
fn mount_secrets(root: &Path, set: &StatefulSet) {
    let made = root.join("made");
    std::fs::create_dir(&made).unwrap();
    std::fs::write(made.join("log-url"), "memory:").unwrap();
    let page = read("docs/operations/install.md");
    let (block, path) = (block_after(&page, "## Kubernetes", "sh"), path_with(&[programs()]));
    for line in block.lines().filter(|line| line.starts_with("pactum ")) {
        Command::new("sh").args(["-c", line]).current_dir(&made).env("PATH", &path).run().exits(0);
    }
    let pod = set.spec.as_ref().unwrap().template.spec.as_ref().unwrap();
    for mount in container(set).volume_mounts.as_ref().unwrap() {
        let volume = pod.volumes.as_ref().unwrap().iter().find(|volume| volume.name == mount.name).unwrap();
        let secret = volume.secret.as_ref().unwrap().secret_name.clone().unwrap();
        let place = root.join(mount.mount_path.trim_start_matches('/'));
        std::fs::create_dir_all(&place).unwrap();
        // `kubectl create secret KIND NAME --from-file KEY=FILE`, or `--cert FILE --key FILE`.
        let line = block.lines().find(|line| line.contains(&secret)).unwrap();
        let words: Vec<&str> = line.split(' ').collect();
        for pair in words.windows(2) {
            let (key, file) = match pair {
                ["--from-file", file] => file.split_once('=').unwrap_or((file, file)),
                ["--cert", file] => ("tls.crt", *file),
                ["--key", file] => ("tls.key", *file),
                _ => continue,
            };
            std::fs::copy(made.join(file), place.join(key)).unwrap();
            hand_over(&place.join(key));
        }
    }
}

#[test]
fn a_coordinator_with_the_settings_of_the_manifest_answers_the_probes() {
    let set = coordinators();
    let container = container(&set);
    let root = open_directory();
    mount_secrets(root.path(), &set);
    let below = |path: &str| root.path().join(path.trim_start_matches('/')).display().to_string();
    let mut command = read_only(Path::new(env!("CARGO_BIN_EXE_pactum")));
    command.args(container.args.as_ref().unwrap()).env("PACTUM_OUTPUT", "json");
    for variable in container.env.as_ref().unwrap() {
        let Some(value) = &variable.value else { continue };
        let value = value.replace("$(POD_NAME)", "pactum-0").replace("$(POD_NAMESPACE)", "default");
        let value = if value.starts_with('/') { below(&value) } else { value };
        let is_port = variable.name.ends_with("LISTEN");
        let value = if is_port { value.replace(":7600", ":0").replace(":7601", ":0") } else { value };
        command.env(&variable.name, value);
    }
    let mut coordinator = Running::start(command.stderr(Stdio::null()));
    let admin = coordinator.admin().replace("0.0.0.0", "localhost");

    let probes = [&container.startup_probe, &container.liveness_probe, &container.readiness_probe];
    for probe in probes {
        let Some(Probe { http_get: Some(get), .. }) = probe else { panic!("{probe:?}") };
        let HTTPGetAction { path: Some(path), port: IntOrString::String(port), scheme: Some(scheme), .. } =
            get
        else {
            panic!("{get:?}")
        };
        assert_eq!((port.as_str(), scheme.as_str()), ("admin", "HTTPS"));
        // Like the kubelet, it does not check the certificate, and has no token.
        Command::new("curl").args(["-fsSk", &format!("{admin}{path}")]).run().exits(0).prints("\"status\"");
    }
    // An operator with the token of the manual, over a forwarded port.
    let made = |file: &str| below(&format!("made/{file}"));
    let access = ["--tls-ca", &made("certs/ca.pem"), "--token-file", &made("alice.token")];
    run(&[&["status", "--server", &admin][..], &access].concat()).exits(0);

    coordinator.stop(Signal::TERM);
}

#[test]
fn the_sidecar_is_valid_and_the_gateway_accepts_its_arguments() {
    let manifests = documents_in(&format!("{FOLDER}/gateway/sidecar.yaml"));
    let pod = typed::<Deployment>(&manifests[0]).spec.unwrap().template.spec.unwrap();
    let arguments = pod.init_containers.unwrap().remove(0).args.unwrap();
    pactum(&[]).args(arguments).run().says("/etc/pactum/gateway/databases with the databases cannot be read");
}

#[test]
fn manifests_without_a_kustomization_are_valid_and_name_the_version() {
    for file in ["gateway/sidecar.yaml", "relay/relay.yaml"] {
        let file = format!("{FOLDER}/{file}");
        let [deployment, service] = &documents_in(&file)[..] else { panic!("{file}") };
        typed::<Deployment>(deployment);
        typed::<Service>(service);
        assert!(read(&file).contains(concat!("image: pactum:", env!("CARGO_PKG_VERSION"), "\n")), "{file}");
    }
}
