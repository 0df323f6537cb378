"""Lints and renders the chart, without a cluster. The real program checks what the pods would start with."""

import json
import re
import shutil
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml
from api_server import cluster_with
from chart import ROLES, Object, environment, make_secrets, mount, of_kind, render
from tools import CHART, HELM, HERE, ICEBERG_PROGRAM, PREVIOUS_COMMIT, PROGRAM, ROOT, refusal, run

PREVIOUS_VALUES = ROOT / f"tests/fixtures/{PREVIOUS_COMMIT}/chart-values.yaml"
ON = {"enabled": True}
OUTSIDE = ON | {"host": "kafka.example.test", "port": 443, "listener": {"proxy-protocol-from": ["10.0.0.0/8"]}}
PORTS, NAMES, ONE_NODE = ({"addresses": {"form": form}} for form in ["ports", "names", "one-node"])
BUILT_IN, NOT_BUILT_IN = ({"schemaRegistry": {"builtIn": is_on}} for is_on in [True, False])
OUTSIDE_REGISTRIES = [
    {"gateway": {"config": {"schema-registry": {"url": "http://127.0.0.1:9"}}}},
    {"gateway": {"env": [{"name": "CHRONIK_GATEWAY_SCHEMA_REGISTRY__URL", "value": "http://127.0.0.1:9"}]}},
]
EVERYTHING = {
    "clusterDomain": "example.test",
    "networkPolicy": ON,
    "security": ON | {"certManager": ON},
    "external": OUTSIDE | PORTS,
    "bucket": {"url": "s3://records/a", "endpoint": "http://127.0.0.1:9", "region": "a", "credentialsSecret": "s3"},
    "traces": {"endpoint": "http://127.0.0.1:9", "sampleRatio": 1},
    "monitoring": {"podMonitors": ON | {"labels": {"release": "a"}}, "alerts": ON, "dashboards": ON},
    "broker": {"config": {"storage": {"reserve-bytes": 10_000_000_000}}, "walStorage": {"size": "8Gi"}},
    "gateway": {"config": {"auto-create-topics-enable": False, "security": {"denied-users": ['a "b" \\ <ü>: #\n']}}},
}
COMPANY = {"issuer": "https://login.example.test", "audience": "a", "jwks-url": "https://login.example.test/k"}
KUBERNETES = {"issuer": "https://kubernetes.example.test", "audience": "a", "keysFromKubernetes": True}
SSO = {"clientId": "console", "consoleUrls": ["https://chronik.example.test/"]}
TABLES = {
    "topics": ["orders", "events\\..*"],
    "table-names": {"events.web": "clicks"},
    "commit-interval-ms": 60_000,
    "catalog": {"url": "http://127.0.0.1:9"},
    "bucket": {"url": "s3://lake", "endpoint": "http://127.0.0.1:9"},
}
DEFAULT, FULL = render({}), render(EVERYTHING)


def workload(objects: Object, role: str) -> Object:
    return objects[f"{'Deployment' if role in ('gateway', 'iceberg') else 'StatefulSet'}/chronik-{role}"]["spec"]


def pod(objects: Object, role: str) -> Object:
    return workload(objects, role)["template"]["spec"]


def config(objects: Object, role: str) -> str:
    return objects[f"ConfigMap/chronik-{role}"]["data"]["chronik.toml"]


def broker_addresses(objects: Object) -> list[str] | None:
    found = re.search(r"^broker-addresses = (.*)$", config(objects, "gateway"), re.M)
    return json.loads(found[1]) if found else None


def has_registry(objects: Object) -> bool:
    return "schema-registry.built-in = true" in config(objects, "gateway").splitlines()


def routes(objects: Object, service: str) -> dict[int, int | None]:
    """For each port of a Service, the gateway's port that it leads to."""
    named = {one["name"]: one["containerPort"] for one in pod(objects, "gateway")["containers"][0]["ports"]}
    targets = {one["port"]: one["targetPort"] for one in objects[f"Service/chronik-{service}"]["spec"]["ports"]}
    return {port: target if isinstance(target, int) else named.get(target) for port, target in targets.items()}


def with_providers(**providers: Object | None) -> Object:
    return {"security": ON | {"certManager": ON, "sso": SSO, "oauth": {"config": COMPANY, "providers": providers}}}


def with_iceberg(**own: object) -> Object:
    return BUILT_IN | {"iceberg": ON | {"config": TABLES, "login": {"passwordSecret": "login"}} | own}


def restarted(before: Object, after: Object) -> list[str]:
    return [role for role in ROLES if workload(before, role)["template"] != workload(after, role)["template"]]


class Chart(unittest.TestCase):
    def folder(self) -> Path:
        folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, folder)
        return folder

    def with_previous_values(self) -> Path:
        """With --reuse-values, the defaults of the previous chart take the place of today's."""
        reused = self.folder() / "chronik"
        shutil.copytree(CHART, reused)
        shutil.copy(PREVIOUS_VALUES, reused / "values.yaml")
        return reused

    def test_lint_passes(self) -> None:
        for values in [{}, EVERYTHING, EVERYTHING | with_iceberg()]:
            said = run(HELM, "lint", "--strict", CHART, "--values=-", stdin=json.dumps(values))
            self.assertIn(" 0 chart(s) failed", said)

    def test_the_image_has_the_programs_version_and_no_registry(self) -> None:
        version = run(PROGRAM, "--version").split()[1]
        self.assertEqual(pod(DEFAULT, "broker")["containers"][0]["image"], f"chronik:{version}")

    def test_the_program_accepts_the_files_and_variables_of_each_pod(self) -> None:
        by_address = ON | {"host": "192.0.2.1", "type": "NodePort", "port": 30094}
        variants = [
            yaml.safe_load((HERE / "values.yaml").read_text()),
            EVERYTHING | {"external": by_address | PORTS},
            EVERYTHING | BUILT_IN | {"external": OUTSIDE | NAMES, "gateway": ONE_NODE},
            {"external": by_address | {"allowPlaintext": True}, "listenHost": "[::]", "rack": {"name": "1"}},
            *map(yaml.safe_load, re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/kubernetes.md").read_text(), re.S)),
        ]
        for objects, zone in [(DEFAULT, ""), (FULL, "1"), *((render(values), "a") for values in variants)]:
            contents = make_secrets(objects, self.folder())
            contents |= {one["metadata"]["name"]: one["data"] for one in of_kind(objects, "ConfigMap")}
            for role in ROLES:
                root, container = self.folder(), pod(objects, role)["containers"][0]
                mount(pod(objects, role), contents, root)
                arguments = [word.replace("/etc/", f"{root}/etc/") for word in container["args"]]
                self.assertIn("good", run(PROGRAM, *arguments, "--check-config", env=environment(container, zone)))

    def test_the_program_accepts_the_command_of_each_hook(self) -> None:
        commands = [(job["spec"]["template"]["spec"]["containers"][0]["args"], {}) for job in of_kind(FULL, "Job")]
        for container in (pod(DEFAULT, role)["containers"][0] for role in ["controller", "broker"]):
            commands.append((container["lifecycle"]["preStop"]["exec"]["command"][1:], environment(container)))
        self.assertEqual(len(commands), 7)
        # A profile is read after the arguments, and before any request.
        profile = self.folder() / "missing.toml"
        for words, env in commands:
            line = [word for word in words if word != "--if-reachable"]
            said = refusal(lambda line=line, env=env: run(PROGRAM, *line, "--profile", profile, env=env))
            self.assertIn(str(profile), said)

    def test_the_values_of_the_previous_release_are_accepted(self) -> None:
        # The schema refuses a value that the chart has lost.
        self.assertIn("StatefulSet/chronik-broker", render(yaml.safe_load(PREVIOUS_VALUES.read_text())))
        reused = self.with_previous_values()
        for values in [{}, EVERYTHING | with_iceberg()]:
            self.assertEqual(list(render(values, chart=reused, upgrade=True)), list(render(values, upgrade=True)))

    def test_reused_values_from_before_the_previous_release_are_refused_with_advice(self) -> None:
        reused, older = self.with_previous_values(), yaml.safe_load(PREVIOUS_VALUES.read_text())
        for key in ["iceberg", "apply", "schemaRegistry", "networkPolicy"]:
            del older[key]
            (reused / "values.yaml").write_text(json.dumps(older))
            self.assertIn("--reset-then-reuse-values", refusal(lambda: render({}, chart=reused, upgrade=True)))
        render({"iceberg": {"podTemplate": None}}, upgrade=True)

    def test_a_restore_gives_each_controller_a_container_that_reads_the_backup(self) -> None:
        objects = render(EVERYTHING | {"controller": {"restore": True}})
        self.assertEqual(restarted(FULL, objects), ["controller"])
        spec, root = pod(objects, "controller"), self.folder()
        [restore], [controller] = spec["initContainers"], spec["containers"]
        self.assertTrue(restore["stdin"] and restore["stdinOnce"])
        for key in ["image", "env", "volumeMounts", "securityContext"]:
            self.assertEqual(restore[key], controller[key])
        contents = make_secrets(objects, self.folder())
        mount(spec, contents | {"chronik-controller": objects["ConfigMap/chronik-controller"]["data"]}, root)
        arguments = [word.replace("/etc/", f"{root}/etc/") for word in restore["args"]]
        variables = environment(restore) | {"CHRONIK_ALLOW_VOLATILE_DATA": "true"}
        said = refusal(lambda: run(PROGRAM, *arguments, "--data-dir", root, env=variables))
        self.assertIn("is not empty", said)

    def test_an_identity_provider_reaches_controllers_and_gateways(self) -> None:
        table = {"issuer": "https://login.example.test", "audience": "chronik", "groups-claim": "a.b"}
        keys = {"jwks-url": "https://login.example.test/keys"}
        with_ca = {"config": table | keys, "caSecret": "chronik-gateway-tls"}
        by_certificate = OUTSIDE | PORTS | {"listener": {"protocol": "SSL"}}
        objects = render(EVERYTHING | {"security": ON | {"certManager": ON, "oauth": with_ca}})
        self.assertEqual(restarted(FULL, objects), ["controller", "gateway"])
        self.assertEqual(config(objects, "gateway").count('"OAUTHBEARER"'), 2)
        self.assertIn("security.rest-tokens = true", config(objects, "gateway"))
        contents = make_secrets(objects, self.folder())
        contents |= {one["metadata"]["name"]: one["data"] for one in of_kind(objects, "ConfigMap")}
        for role in ["controller", "gateway"]:
            root, container = self.folder(), pod(objects, role)["containers"][0]
            mount(pod(objects, role), contents, root)
            arguments = [word.replace("/etc/", f"{root}/etc/") for word in container["args"]]
            self.assertIn("good", run(PROGRAM, *arguments, "--check-config", env=environment(container, "1")))

        own = {"config": table, "keysFromKubernetes": True}
        objects = render({"security": ON | {"oauth": own}, "external": by_certificate})
        self.assertEqual(config(objects, "gateway").count('"OAUTHBEARER"'), 1)
        self.assertIn('oauth.jwks-token-file = "/etc/chronik/oauth/token"', config(objects, "controller"))
        [volume] = [one for one in pod(objects, "gateway")["volumes"] if one["name"] == "oauth"]
        self.assertIn({"serviceAccountToken": {"path": "token"}}, volume["projected"]["sources"])
        self.assertIn("security.enabled", refusal(lambda: render({"security": {"oauth": own}})))
        kept = render({"security": ON | {"oauth": own, "sso": SSO}}, upgrade=True)
        self.assertIn("oauth.jwks-token-file", config(kept, "controller"))

    def test_only_controllers_get_the_secret_of_single_sign_on(self) -> None:
        sso = SSO | {"existingSecret": "sso"}
        objects = render({"security": ON | {"certManager": ON, "oauth": {"config": COMPANY}, "sso": sso}})
        contents = make_secrets(objects, self.folder()) | {"sso": {"client-secret": "of the console"}}
        contents |= {one["metadata"]["name"]: one["data"] for one in of_kind(objects, "ConfigMap")}
        for role in ROLES:
            self.assertEqual('sso.client-id = "console"' in config(objects, role), role != "broker")
            self.assertEqual("sso" in [one["name"] for one in pod(objects, role)["volumes"]], role == "controller")
        for role in ["controller", "gateway"]:
            root, container = self.folder(), pod(objects, role)["containers"][0]
            mount(pod(objects, role), contents, root)
            arguments = [word.replace("/etc/", f"{root}/etc/") for word in container["args"]]
            self.assertIn("good", run(PROGRAM, *arguments, "--check-config", env=environment(container, "1")))
        self.assertIn("security.oauth.config", refusal(lambda: render({"security": ON | {"sso": sso}})))

    def test_kubernetes_is_a_further_provider_beside_that_of_single_sign_on(self) -> None:
        partner = COMPANY | {"issuer": "https://partner.example.test", "name-prefix": "p/"}
        values = with_providers(k8s=KUBERNETES, partner=partner | {"caSecret": "partner-ca"}, removed=None)
        objects = render(values)
        self.assertEqual(restarted(render(with_providers()), objects), ["controller", "gateway"])
        k8s = {"issuer": KUBERNETES["issuer"], "audience": "a", "ca-file": "/etc/chronik/provider-k8s/ca.crt"}
        k8s["jwks-url"] = "https://kubernetes.default.svc/openid/v1/jwks"
        k8s["jwks-token-file"] = "/etc/chronik/provider-k8s/token"
        partner["ca-file"] = "/etc/chronik/provider-partner/ca.crt"
        for role in ["controller", "gateway"]:
            settings, spec = tomllib.loads(config(objects, role)), pod(objects, role)
            self.assertEqual((settings["oauth"], settings["provider"]), (COMPANY, {"k8s": k8s, "partner": partner}))
            volumes = {one["name"]: one for one in spec["volumes"]}
            at = {one["mountPath"]: volumes.get(one["name"], {}) for one in spec["containers"][0]["volumeMounts"]}
            sources = [{"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "kube-root-ca.crt"}}]
            self.assertEqual(at["/etc/chronik/provider-k8s"]["projected"]["sources"], sources)
            self.assertEqual(at["/etc/chronik/provider-partner"]["secret"]["secretName"], "partner-ca")

    def test_the_hook_gets_the_file_unchanged_and_the_login_of_the_administrator(self) -> None:
        # As an editor on Windows may save it. tests/container/test_hook.py runs the hook.
        file, schemas = "\ufeff# <ü> {{ .Values }}\r\n[topics.a]\r\n", {"schemas/a b.avsc": '"string"'}
        objects = render({"security": ON, "apply": {"file": file, "files": schemas | {"removed.avsc": None}}})
        spec, root = objects["Job/chronik-apply"]["spec"]["template"]["spec"], self.folder()
        secrets = {"chronik-controller-tls": {"ca.crt": "the CA"}, "chronik-passwords": {"admin": "the password"}}
        mount(spec, secrets | {"chronik-apply": objects["ConfigMap/chronik-apply"]["data"]}, root)
        [container] = spec["containers"]
        # With --yes, it could delete.
        self.assertEqual(container["args"], ["apply", "/etc/chronik/files/chronik.toml"])
        folder = root / "etc/chronik/files"
        found = {str(one.relative_to(folder)): one.read_bytes().decode() for one in folder.rglob("*.*")}
        self.assertEqual(found, schemas | {"chronik.toml": file})
        self.assertEqual(Path(f"{root}{environment(container)['CHRONIK_PASSWORD_FILE']}").read_text(), "the password")

    def test_a_file_adds_only_its_hook_which_runs_last(self) -> None:
        objects = render({"apply": {"file": "[topics.a]"}})
        job, _ = objects.pop("Job/chronik-apply"), objects.pop("ConfigMap/chronik-apply")
        self.assertEqual(objects, DEFAULT)
        annotations = job["metadata"]["annotations"]
        self.assertEqual(annotations["helm.sh/hook"], "post-install,post-upgrade")
        self.assertEqual(annotations["helm.sh/hook-weight"], "1")
        self.assertEqual([one["name"] for one in job["spec"]["template"]["spec"]["volumes"]], ["files"])

    def test_nothing_is_generated(self) -> None:
        self.assertEqual(render(EVERYTHING), FULL)
        self.assertEqual(of_kind(FULL, "Secret"), [])
        self.assertNotIn("cluster-id", config(FULL, "controller"))

    def test_new_counts_change_no_pod_and_no_certificate(self) -> None:
        larger = render(EVERYTHING | {role: EVERYTHING.get(role, {}) | {"replicas": 5} for role in ROLES})
        self.assertEqual(restarted(FULL, larger), [])
        self.assertEqual(of_kind(larger, "Certificate"), of_kind(FULL, "Certificate"))
        self.assertEqual(list(routes(larger, "external")), list(range(443, 449)))
        self.assertIn("founder-count = 5\n", config(larger, "controller"))

    def test_a_setting_restarts_only_its_role_and_overrides_the_chart(self) -> None:
        changed = render({"broker": {"config": {"telemetry": {"trace-sample-ratio": 0}}}})
        self.assertEqual(restarted(DEFAULT, changed), ["broker"])
        self.assertIn("telemetry.trace-sample-ratio = 0\n", config(changed, "broker"))

    def test_a_package_of_a_later_chart_is_complete_and_changes_no_pod_or_claim(self) -> None:
        folder = self.folder()
        run(HELM, "package", CHART, "--version=9.0.0+1", "--destination", folder)
        later = render(EVERYTHING, chart=next(folder.iterdir()))
        self.assertEqual(later.keys(), FULL.keys())
        for role in ROLES:
            self.assertEqual(workload(later, role), workload(FULL, role))

    def test_a_copy_of_the_folder_is_complete(self) -> None:
        copy = self.folder() / "chronik"
        run("cp", "-r", CHART, copy)
        self.assertEqual(render(EVERYTHING, chart=copy), FULL)

    def test_members_find_each_other_before_they_are_ready(self) -> None:
        for role in ["controller", "broker"]:
            self.assertEqual(workload(DEFAULT, role)["podManagementPolicy"], "Parallel")
        early = [name for name, one in FULL.items() if one.get("spec", {}).get("publishNotReadyAddresses")]
        self.assertCountEqual(early, [f"Service/chronik-{name}" for name in ["controller", "broker", "seed"]])

    def test_probes_ask_only_their_pod_and_allow_a_long_start(self) -> None:
        for container in (pod(FULL, role)["containers"][0] for role in ROLES):
            for kind, path in {"startup": "/healthz", "liveness": "/healthz", "readiness": "/readyz"}.items():
                request = {"path": path, "port": "http", "scheme": "HTTPS"}
                self.assertEqual(container[f"{kind}Probe"]["httpGet"], request)
            startup = container["startupProbe"]
            self.assertGreaterEqual(startup["periodSeconds"] * startup["failureThreshold"], 1200)

    def test_a_refusal_holds_a_stop_but_not_the_restart_of_a_process_that_hangs(self) -> None:
        for spec in (pod(DEFAULT, role) for role in ["controller", "broker"]):
            [container] = spec["containers"]
            self.assertEqual(environment(container)["CHRONIK_STOP_HOLD"], "604800s")
            self.assertEqual(spec["terminationGracePeriodSeconds"], 604860)
            command = container["lifecycle"]["preStop"]["exec"]["command"]
            self.assertEqual(command[2:], ["may-stop", "--wait", "60s"])
            for kind, seconds in {"startup": 120, "liveness": 120, "readiness": None}.items():
                self.assertEqual(container[f"{kind}Probe"].get("terminationGracePeriodSeconds"), seconds)
        short = render({"broker": {"stopHoldSeconds": 0}, "controller": {"stopCheckSeconds": 0}})
        self.assertEqual([pod(short, role)["terminationGracePeriodSeconds"] for role in ROLES], [60, 120, 65])

    def test_pods_do_not_hold_each_other_once_all_of_their_role_terminate(self) -> None:
        for role in ["controller", "broker"]:
            host = environment(pod(DEFAULT, role)["containers"][0])["CHRONIK_STOP_HOLD_WHILE"]
            service = DEFAULT[f"Service/{host.split('.')[0]}"]["spec"]
            self.assertEqual(service["selector"], workload(DEFAULT, role)["selector"]["matchLabels"])
            self.assertEqual(service["clusterIP"], "None")
            self.assertNotIn("publishNotReadyAddresses", service)

    def test_argo_cd_empties_brokers_without_hooks_before_their_pods_go(self) -> None:
        objects = DEFAULT
        with cluster_with({}) as cluster:
            by_helm = render({}, cluster=cluster)
        forced = render({"scaling": {"argoCd": True}}, upgrade=True)
        hooked = [by_helm, render({}, upgrade=True), render({"scaling": {"argoCd": False}})]
        for name, wave in {"Job/chronik-scale-prepare": "-1", "Job/chronik-scale-finish": "1"}.items():
            expected = {"sync-wave": wave, "sync-options": "Force=true,Replace=true"}
            annotations = {f"argocd.argoproj.io/{key}": value for key, value in expected.items()}
            self.assertEqual(objects[name]["metadata"]["annotations"], annotations)
            self.assertEqual(forced[name], objects[name])
            for other in hooked:
                self.assertIn("helm.sh/hook", other[name]["metadata"]["annotations"])
                self.assertEqual(other[name]["spec"]["template"], objects[name]["spec"]["template"])
            # Argo CD would report a Job that Kubernetes has removed as out of sync.
            self.assertNotIn("ttlSecondsAfterFinished", objects[name]["spec"])
        self.assertEqual(of_kind(objects, "StatefulSet"), of_kind(by_helm, "StatefulSet"))

    def test_rest_ports_accept_the_names_of_their_services_and_those_of_the_user(self) -> None:
        own = {"config": {"security": {"rest-hosts": ["proxy.test"]}}}
        objects = render({"clusterDomain": "example.test", "controller": own, "gateway": own})
        for role, service in {"controller": "chronik-rest.data.svc", "gateway": "chronik-gateway.data.svc"}.items():
            hosts = tomllib.loads(config(objects, role))["security"]["rest-hosts"]
            self.assertEqual(hosts, [service, f"{service}.example.test", "proxy.test"])

    def test_only_a_rollback_ends_a_decommission(self) -> None:
        for job in of_kind(DEFAULT, "Job"):
            names = [one["name"] for one in job["spec"]["template"]["spec"]["containers"][0]["env"]]
            is_rollback = job["metadata"]["annotations"].get("helm.sh/hook") == "pre-rollback"
            self.assertEqual("CHRONIK_SCALE_ROLLBACK" in names, is_rollback)
        self.assertIn("Job/chronik-scale-back", DEFAULT)

    def test_each_role_is_spread_and_has_a_budget(self) -> None:
        for role in ROLES:
            selector = workload(DEFAULT, role)["selector"]
            budget = DEFAULT[f"PodDisruptionBudget/chronik-{role}"]["spec"]
            self.assertEqual(budget, {"maxUnavailable": 1, "selector": selector})
            self.assertEqual(pod(DEFAULT, role)["topologySpreadConstraints"][0]["labelSelector"], selector)
            [rule] = pod(DEFAULT, role)["affinity"]["podAntiAffinity"]
            self.assertEqual(rule.startswith("required"), role != "gateway")

    def test_pods_are_restricted_and_their_ids_can_be_unset(self) -> None:
        objects = render(EVERYTHING | {"podSecurityContext": dict.fromkeys(["runAsUser", "runAsGroup", "fsGroup"])})
        left = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
        for one in of_kind(objects, "StatefulSet", "Deployment", "Job"):
            spec = one["spec"]["template"]["spec"]
            self.assertEqual(spec["securityContext"], left | {"fsGroupChangePolicy": "OnRootMismatch"})
            self.assertFalse(spec["automountServiceAccountToken"] or "initContainers" in spec)
            self.assertEqual(spec["containers"][0]["securityContext"]["capabilities"], {"drop": ["ALL"]})

    def test_network_policies_admit_each_peer_only_to_its_ports(self) -> None:
        def rules(objects: Object, role: str) -> list[tuple[object, list[int]]]:
            spec = objects[f"NetworkPolicy/chronik-{role}"]["spec"]
            self.assertEqual(spec["podSelector"], workload(objects, role)["selector"])
            return [(rule.get("from"), [one["port"] for one in rule.get("ports", [])]) for rule in spec["ingress"]]

        labels = {"app.kubernetes.io/name": "chronik", "app.kubernetes.io/instance": "chronik"}
        members: tuple[object, list[int]] = ([{"podSelector": {"matchLabels": labels}}], [])
        namespace: list[Object] = [{"podSelector": {}}]
        self.assertEqual(of_kind(DEFAULT, "NetworkPolicy"), [])
        self.assertEqual(rules(FULL, "controller"), [members, (namespace, [8080])])
        self.assertEqual(rules(FULL, "broker"), [members, (namespace, [9645])])
        kafka = [(namespace, [9092, 10001, 10002, 10003]), (None, list(routes(FULL, "external").values()))]
        self.assertEqual(rules(FULL, "gateway"), [members, (namespace, [9644, 8090]), *kafka])
        clients = rules(render({"networkPolicy": ON | {"operators": []}} | BUILT_IN), "gateway")
        self.assertEqual(clients, [members, (namespace, [9092, 10001, 10002, 10003, 8090])])
        closed = render({"networkPolicy": ON | {"clients": [], "operators": []}} | BUILT_IN)
        self.assertEqual([rules(closed, role) for role in ROLES], [[members]] * 3)

    def test_each_role_gets_only_its_secrets(self) -> None:
        for role, own in {"controller": ["admin"], "broker": ["stop-check"], "gateway": []}.items():
            [passwords] = [one["secret"] for one in pod(FULL, role)["volumes"] if one["name"] == "passwords"]
            self.assertEqual([item["key"] for item in passwords["items"]], ["metrics", *own])
            self.assertEqual("envFrom" in pod(FULL, role)["containers"][0], role != "gateway")

    def test_buckets_at_google_and_azure_use_the_identity_of_the_pod(self) -> None:
        for url in ["gs://records/a", "az://records@account/a"]:
            objects = render({"bucket": {"url": url}})
            for role in ROLES:
                labels = workload(objects, role)["template"]["metadata"]["labels"]
                self.assertEqual(url in config(objects, role), role != "gateway")
                self.assertEqual("azure.workload.identity/use" in labels, role != "gateway" and url.startswith("az"))

    def test_existing_secrets_and_issuers_are_used(self) -> None:
        issuer = {"name": "company", "kind": "ClusterIssuer"}
        names = {"passwordsSecret": "words", "tlsSecrets": {"gateway": "private"}}
        security = ON | names | {"certManager": ON | {"issuerRef": issuer}}
        objects = render({"security": security, "external": ON | {"host": "a.test", "tlsSecret": "public"}})
        used = [one["secret"]["secretName"] for one in pod(objects, "gateway")["volumes"] if "secret" in one]
        self.assertCountEqual(used, ["words", "private", "public"])
        self.assertIn('outside-tls.key-file = "/etc/chronik/external-tls/tls.key"', config(objects, "gateway"))
        self.assertEqual([one["spec"]["issuerRef"] for one in of_kind(objects, "Certificate", "Issuer")], [issuer] * 3)

    def test_revocation_lists_reach_services_and_a_listener_with_certificates(self) -> None:
        external = ON | {"host": "a.test", "listener": {"client-auth": "required"}}
        objects = render({"security": ON | {"crlConfigMap": "revoked"}, "external": external})
        for role in ["controller", "broker", "gateway"]:
            self.assertIn({"name": "crl", "configMap": {"name": "revoked"}}, pod(objects, role)["volumes"])
            self.assertIn('service-tls.crl-file = "/etc/chronik/crl/ca.crl"', config(objects, role))
        self.assertIn('outside-tls.client-crl-file = "/etc/chronik/crl/ca.crl"', config(objects, "gateway"))
        self.assertNotIn("inside-tls.client-crl-file", config(objects, "gateway"))

    def test_a_new_installation_has_a_port_for_each_broker(self) -> None:
        self.assertEqual(broker_addresses(DEFAULT), ["inside://chronik-gateway.data.svc.cluster.local:{10000+id}"])
        many = render({"broker": {"replicas": 40}})
        self.assertEqual(restarted(DEFAULT, many), [])
        for objects, count in [(DEFAULT, 3), (many, 40)]:
            ports = [9092, 8090, *range(10001, 10001 + count)]
            self.assertEqual(routes(objects, "gateway"), {port: port for port in ports})

    def test_one_load_balancer_serves_the_outside(self) -> None:
        balancers = [name for name, one in FULL.items() if one.get("spec", {}).get("type") == "LoadBalancer"]
        self.assertEqual(balancers, ["Service/chronik-external"])
        self.assertEqual(routes(FULL, "external"), {443: 9094, 444: 9095, 445: 9096, 446: 9097})
        self.assertIn("outside-tls://kafka.example.test:{443+id}", broker_addresses(FULL) or [])
        self.assertIn("kafka.example.test:443", config(FULL, "gateway"))
        self.assertNotIn("cluster.local", json.dumps(FULL))

    def test_node_ports_follow_their_base(self) -> None:
        on_nodes = {"type": "NodePort", "port": 30094, "addresses": {"form": "ports", "portBase": 30200}}
        objects = render({"security": ON, "external": OUTSIDE | on_nodes})
        self.assertEqual(routes(objects, "external"), {30094: 9094, 30201: 9201, 30202: 9202, 30203: 9203})
        ports = objects["Service/chronik-external"]["spec"]["ports"]
        self.assertEqual([one["nodePort"] for one in ports], [30094, 30201, 30202, 30203])

    def test_names_and_one_node_need_one_port(self) -> None:
        objects = render(EVERYTHING | {"external": OUTSIDE | NAMES, "gateway": ONE_NODE})
        expected = ["inside-tls://one-node", "outside-tls://broker-{id}.kafka.example.test:443"]
        self.assertEqual(broker_addresses(objects), expected)
        self.assertEqual([*routes(objects, "gateway"), *routes(objects, "external")], [9092, 8090, 443])
        self.assertIn("*.kafka.example.test", objects["Certificate/chronik-gateway"]["spec"]["dnsNames"])

    def test_an_upgrade_keeps_the_ports_of_a_release_that_was_pooled(self) -> None:
        values, reused = {"security": ON, "external": OUTSIDE}, self.with_previous_values()
        before = render(values, upgrade=True)
        for form in ["unset", "pooled"]:
            before["ConfigMap/chronik-gateway"]["data"] |= {"inside-form": form, "outside-form": form}
            with cluster_with(before) as cluster:
                for chart in [CHART, reused]:
                    objects = render(values, chart=chart, upgrade=True, cluster=cluster)
                    self.assertIsNone(broker_addresses(objects))
                    self.assertEqual([*routes(objects, "gateway"), *routes(objects, "external")], [9092, 8090, 443])
                changed = render({"gateway": PORTS}, chart=reused, upgrade=True, cluster=cluster)
            self.assertEqual(routes(changed, "gateway"), routes(DEFAULT, "gateway"))
            self.assertEqual(changed["ConfigMap/chronik-gateway"]["data"]["inside-form"], "ports")

    def test_a_listener_that_an_upgrade_adds_gets_ports(self) -> None:
        with cluster_with(DEFAULT) as cluster:
            objects = render({"security": ON, "external": OUTSIDE}, upgrade=True, cluster=cluster)
        self.assertEqual(list(routes(objects, "external")), [443, 444, 445, 446])

    def test_ports_that_the_chart_does_not_control_stay_as_they_are(self) -> None:
        outside = render({"security": ON, "external": OUTSIDE})
        self.assertEqual(routes(outside, "external"), {443: 9094})
        self.assertNotIn("outside", str(broker_addresses(outside)))
        own_ports = {"service": {"spec": {"ports": [{"port": 9092}]}}}
        for gateway in [own_ports, {"config": {"advertised-listeners": ["inside://a.test:9092"]}}]:
            self.assertIsNone(broker_addresses(render({"gateway": gateway})))

    def test_ports_can_be_opened_early_and_lead_only_to_gateways_that_have_them(self) -> None:
        before = render({"security": ON, "external": OUTSIDE}, upgrade=True)
        opened = render({"security": ON, "external": OUTSIDE | {"addresses": {"minPorts": 2}}}, upgrade=True)
        self.assertEqual(restarted(before, opened), [])
        self.assertEqual(routes(opened, "external"), {443: 9094, 444: None, 445: None})

    def test_a_new_installation_serves_the_registry_and_prints_its_url(self) -> None:
        with cluster_with({}) as cluster:
            install = [HELM, "install", "chronik", CHART, "--namespace=data", *cluster]
            notes = run(*install, "--set=security.enabled=true").partition("NOTES:")[2]
            self.assertIn(" https://chronik-gateway.data.svc.cluster.local:8090/registry\n", notes)
            installed = render({}, cluster=cluster)
            self.assertTrue(has_registry(installed))
            self.assertEqual(routes(installed, "gateway")[8090], 8090)
            for values in [NOT_BUILT_IN, *OUTSIDE_REGISTRIES]:
                self.assertNotIn("built-in", config(render(values, cluster=cluster), "gateway"))

    def test_an_upgrade_keeps_the_registry_on_or_off_unless_a_value_changes_it(self) -> None:
        reused = self.with_previous_values()
        for before, opposite in [(render(BUILT_IN), NOT_BUILT_IN), (DEFAULT, BUILT_IN)]:
            with cluster_with(before) as cluster:
                for chart in [CHART, reused]:
                    self.assertEqual(restarted(before, render({}, chart=chart, upgrade=True, cluster=cluster)), [])
                changed = render(opposite, chart=reused, upgrade=True, cluster=cluster)
                self.assertEqual(restarted(before, changed), ["gateway"])
                self.assertEqual(has_registry(changed), not has_registry(before))
                self.assertFalse(has_registry(render(OUTSIDE_REGISTRIES[0], upgrade=True, cluster=cluster)))

    def test_without_a_cluster_only_a_value_turns_the_registry_on(self) -> None:
        self.assertNotIn("schema-registry", config(DEFAULT, "gateway"))
        as_setting = {"gateway": {"config": {"schema-registry": {"built-in": False}}}}
        self.assertFalse(has_registry(render(BUILT_IN | as_setting)))
        self.assertTrue(has_registry(render(BUILT_IN | {"gateway": {"config": {"schema-registry": None}}})))

    def test_the_wal_gets_a_volume_and_leaves_it_while_it_is_mounted(self) -> None:
        vacated = render({"broker": {"walStorage": {"size": "8Gi", "vacate": True}}})
        for objects, has_volume, is_used in ((DEFAULT, False, False), (FULL, True, True), (vacated, True, False)):
            claims = [claim["metadata"]["name"] for claim in workload(objects, "broker")["volumeClaimTemplates"]]
            self.assertEqual(claims, ["data", "wal"] if has_volume else ["data"])
            mounts = pod(objects, "broker")["containers"][0]["volumeMounts"]
            self.assertEqual({"name": "wal", "mountPath": "/wal"} in mounts, has_volume)
            self.assertEqual("wal-dir" in config(objects, "broker"), is_used)

    def test_pods_and_claims_can_be_adjusted(self) -> None:
        placement = {"nodeSelector": {"a": "1"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high"}
        merged = {"metadata": {"labels": {"team": "billing"}}, "spec": {"schedulerName": "other"}}
        broker = placement | {"podTemplate": merged, "storage": {"className": ""}, "stopCheckSeconds": 0}
        objects = render({"broker": broker, "gateway": {"replicas": None}})
        self.assertEqual(restarted(DEFAULT, objects), ["broker"])
        self.assertEqual(pod(objects, "broker"), pod(objects, "broker") | placement | merged["spec"])
        self.assertEqual(len(workload(objects, "broker")["template"]["metadata"]["labels"]), 4)
        self.assertEqual(workload(objects, "broker")["volumeClaimTemplates"][0]["spec"]["storageClassName"], "")
        self.assertNotIn("storageClassName", workload(DEFAULT, "broker")["volumeClaimTemplates"][0]["spec"])
        self.assertNotIn("lifecycle", pod(objects, "broker")["containers"][0])
        self.assertNotIn("replicas", workload(objects, "gateway"))

    def test_the_iceberg_service_accepts_the_files_of_its_pod(self) -> None:
        examples = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/kubernetes.md").read_text(), re.S)
        [documented] = [values for values in map(yaml.safe_load, examples) if "iceberg" in values]
        for values in [with_iceberg() | {"listenHost": "[::]"}, EVERYTHING | with_iceberg(), documented]:
            objects, root = render(values), self.folder()
            contents = make_secrets(objects, self.folder())
            contents |= {"login": {"password": "of the user"}, "catalog": {"token": "of-the-catalog"}}
            contents |= {one["metadata"]["name"]: one["data"] for one in of_kind(objects, "ConfigMap")}
            mount(pod(objects, "iceberg"), contents, root)
            [container] = pod(objects, "iceberg")["containers"]
            self.assertEqual(container["resources"]["limits"], {"memory": "512Mi"})
            arguments = [word.replace("/etc/", f"{root}/etc/") for word in container["args"]]
            self.assertIn("good", run(ICEBERG_PROGRAM, *arguments, "--check-config", env=environment(container)))

    def test_the_iceberg_service_adds_its_own_objects_and_changes_no_other(self) -> None:
        objects = render(EVERYTHING | with_iceberg())
        kinds = ["ConfigMap", "Deployment", "NetworkPolicy", "PodMonitor"]
        _, deployment, policy, monitor = (objects.pop(f"{kind}/chronik-iceberg").get("spec") for kind in kinds)
        self.assertEqual(objects, render(EVERYTHING | BUILT_IN))
        self.assertEqual((deployment["replicas"], deployment["strategy"]), (1, {"type": "Recreate"}))
        self.assertEqual([policy["podSelector"], monitor["selector"]], [deployment["selector"]] * 2)
        self.assertEqual(policy["ingress"][1:], [{"from": [{"podSelector": {}}], "ports": [{"port": 9647}]}])
        [endpoint] = monitor["podMetricsEndpoints"]
        self.assertEqual(endpoint["relabelings"][0]["replacement"], "chronik-iceberg")
        self.assertEqual((endpoint["scheme"], "authorization" in endpoint), ("http", False))

    def test_the_iceberg_service_is_restricted_and_gets_only_its_own_secrets(self) -> None:
        objects = render(EVERYTHING | with_iceberg(credentialsSecret="lake"))
        spec, gateway = pod(objects, "iceberg"), pod(objects, "gateway")
        self.assertEqual(spec["securityContext"], gateway["securityContext"])
        self.assertEqual(spec["containers"][0]["securityContext"], gateway["containers"][0]["securityContext"])
        self.assertEqual(spec["containers"][0]["envFrom"], [{"secretRef": {"name": "lake"}}])
        secrets = [one["secret"] for one in spec["volumes"] if "secret" in one]
        keys = {one["secretName"]: [item["key"] for item in one["items"]] for one in secrets}
        self.assertEqual(keys, {"chronik-gateway-tls": ["ca.crt"], "login": ["password"]})

    def test_only_the_built_in_registry_gets_the_login_of_the_iceberg_service(self) -> None:
        def registry(values: Object) -> object:
            return tomllib.loads(config(render({"security": ON} | values), "iceberg")).get("schema-registry")

        login = {"user": "iceberg", "password-file": "/etc/chronik/login/password"}
        url = "https://chronik-gateway.data.svc.cluster.local:8090/registry"
        self.assertEqual(registry(with_iceberg()), login | {"url": url, "ca-file": "/etc/chronik/tls/ca.crt"})
        outside = {"url": "https://registry.example.test"}
        self.assertEqual(registry(with_iceberg(config=TABLES | {"schema-registry": outside})), outside)
        self.assertIsNone(registry(with_iceberg(config=TABLES | {"schema-registry": {}}) | NOT_BUILT_IN))

    def test_the_iceberg_image_follows_the_other_unless_it_is_named(self) -> None:
        main, digest = {"image": {"repository": "example.test/chronik", "tag": "7"}}, "sha256:" + "a" * 64
        for own, expected in [
            ({}, "example.test/chronik-iceberg:7"),
            ({"repository": "own", "digest": digest}, f"own@{digest}"),
        ]:
            self.assertEqual(pod(render(main | with_iceberg(image=own)), "iceberg")["containers"][0]["image"], expected)

    def test_all_alerts_and_dashboards_are_shipped_unchanged(self) -> None:
        source, rules = ROOT / "deploy/monitoring", FULL["PrometheusRule/chronik-alerts"]["spec"]
        files = sorted(source.glob("alerts/*.yml"))
        self.assertEqual(rules["groups"], [one for file in files for one in yaml.safe_load(file.read_text())["groups"]])
        maps = [one for one in of_kind(FULL, "ConfigMap") if "grafana_dashboard" in one["metadata"]["labels"]]
        dashboards = [{file.name: file.read_text()} for file in source.glob("dashboards/*.json")]
        self.assertCountEqual([one["data"] for one in maps], dashboards)
        for role in ROLES:
            job = FULL[f"PodMonitor/chronik-{role}"]["spec"]["podMetricsEndpoints"][0]["relabelings"][0]
            self.assertEqual((job["targetLabel"], job["replacement"]), ("job", f"chronik-{role}"))

    def test_the_longest_name_fits_and_shares_no_object_with_another_release(self) -> None:
        objects = render(EVERYTHING, release="a" * 32)
        self.assertFalse(objects.keys() & FULL.keys())
        for one in of_kind(objects, "StatefulSet", "Service", "Job"):
            self.assertLessEqual(len(one["metadata"]["name"]), 52 if one["kind"] == "StatefulSet" else 63)

    def test_bad_values_are_refused_with_their_name(self) -> None:
        for values, named in [
            ({"brokers": {}}, "brokers"),
            ({"security": {"enable": True}}, "enable"),
            ({"security": {"enabled": "false"}}, "enabled"),
            ({"security": {"certManager": ON}}, "security.enabled"),
            ({"controller": {"replicas": 2}}, "replicas"),
            ({"controller": {"config": {"discovery": []}}}, "second cluster"),
            ({"broker": {"replicas": 2}}, "replication-factor"),
            ({"clusterDomain": "cluster.local."}, "clusterDomain"),
            ({"external": {"host": "kafka.example.test."}}, "host"),
            ({"external": ON}, "external.host"),
            ({"external": ON | {"host": "a.test"}}, "allowPlaintext"),
            ({"gateway": {"addresses": {"form": "port"}}}, "form"),
            ({"gateway": {"addresses": {"form": "pooled"}}}, "set it to one-node"),
            ({"gateway": NAMES, "security": ON}, "gateway.addresses.domain"),
            ({"external": ON | NAMES | {"host": "192.0.2.1"}, "security": ON}, "external.addresses.domain"),
            ({"external": ON | NAMES | {"host": "a.test", "allowPlaintext": True}}, "needs TLS"),
            (EVERYTHING | {"external": OUTSIDE | {"addresses": {"form": "ports", "portBase": 990}}}, "port 9644"),
            (EVERYTHING | {"external": OUTSIDE | PORTS | {"port": 65534}}, "portBase"),
            ({"schemaRegistry": {"builtIn": "on"}}, "builtIn"),
            *((BUILT_IN | outside, "schema-registry.url") for outside in OUTSIDE_REGISTRIES),
            (
                {"security": ON | {"sso": SSO, "oauth": {"config": COMPANY, "keysFromKubernetes": True}}},
                "providers.NAME",
            ),
            ({"security": ON | {"oauth": {"providers": {"k8s": KUBERNETES}}}}, "into security.oauth.config"),
            (with_providers(k8s={"keysFromKubernetes": True}), "providers.k8s needs issuer"),
            (with_providers(k8s=KUBERNETES | {"caSecret": "a"}), "remove its caSecret"),
            (with_providers(My_Cluster=KUBERNETES), "My_Cluster"),
            ({"apply": {"file": "chronik.toml"}}, "--set-file"),
            ({"apply": {"files": {"a.avsc": "{}"}}}, "apply.file"),
            ({"apply": {"file": "[topics.a]", "files": {"../a.avsc": "{}"}}}, "../a.avsc"),
            (with_iceberg(config={"topics": ["orders"]}), "catalog.url"),
            (with_iceberg(login={}) | {"security": ON}, "iceberg.login.passwordSecret"),
            (with_iceberg() | NOT_BUILT_IN, "no schema registry"),
            (with_iceberg() | {"image": {"digest": "sha256:" + "a" * 64}}, "iceberg.image.digest"),
            (with_iceberg(replicas=2), "replicas"),
            ({"fullnameOverride": "a" * 41}, "40 characters"),
        ]:
            with self.subTest(values):
                self.assertIn(named, refusal(lambda values=values: render(values)))


if __name__ == "__main__":
    unittest.main()
