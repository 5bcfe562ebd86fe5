//! Small, crowded clusters from a seed, as objects that a Kubernetes API server stores unchanged.

use serde_json::{Value, json};

const NAMESPACES: [&str; 4] = ["blue", "blue", "green", "red"];
const APPS: [&str; 3] = ["web", "db", "cache"];
const KEYS: [&str; 3] = ["kubernetes.io/hostname", "topology.kubernetes.io/zone", "rack"];
const IMAGES: [&str; 3] = ["example.com/a:1", "example.com/b:latest", "example.com/b"];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(crate) struct Generator {
    state: u64,
    /// Nodes are named `n0` and up.
    pub(crate) nodes: usize,
    pods: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let mut generator = Self { state: seed, nodes: 0, pods: 0 };
        generator.nodes = 2 + generator.below(5);
        generator
    }

    /// SplitMix64.
    pub(crate) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).unwrap()
    }

    fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// Namespaces, nodes, a Service, budgets, and pods that are bound whatever their constraints say.
    pub(crate) fn cluster(&mut self) -> Vec<Value> {
        let mut objects: Vec<Value> = (1..4).map(|index| self.namespace(index)).collect();
        for index in 0..self.nodes {
            objects.push(self.node(index));
        }
        objects.push(json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "blue", "name": "service"},
            "spec": {"clusterIP": "None", "selector": {"app": self.pick(&APPS)}},
        }));
        for app in &APPS[..2] {
            objects.push(json!({
                "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"namespace": "blue", "name": app},
                "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": app}}},
                "status": {"disruptionsAllowed": self.below(2), "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1},
            }));
        }
        for _ in 0..self.below(4 * self.nodes) {
            let mut pod = self.pod(40);
            pod["spec"]["nodeName"] = json!(self.node_name());
            pod["status"] = json!({"startTime": format!("2026-01-01T00:{:02}:00Z", self.pods)});
            objects.push(pod);
        }
        objects
    }

    pub(crate) fn namespace(&mut self, index: usize) -> Value {
        let metadata = json!({"name": NAMESPACES[index], "labels": {"team": self.pick(&["x", "y"])}});
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    }

    fn node_name(&mut self) -> String {
        format!("n{}", self.below(self.nodes))
    }

    pub(crate) fn node(&mut self, index: usize) -> Value {
        let name = format!("n{index}");
        let mut labels = json!({KEYS[0]: name});
        for (key, chance) in [(KEYS[1], 90), (KEYS[2], 60)] {
            if self.percent(chance) {
                labels[key] = json!(self.pick(&["a", "b", "c"]));
            }
        }
        let mut spec = json!({"unschedulable": self.percent(5)});
        if self.percent(20) {
            let effect = self.pick(&["NoSchedule", "PreferNoSchedule", "NoExecute"]);
            spec["taints"] = json!([{"key": "dedicated", "value": "yes", "effect": effect}]);
        }
        let room = json!({
            "cpu": self.pick(&["1000m", "2000m", "4000m"]), "memory": self.pick(&["2048Mi", "4096Mi"]),
            "pods": self.pick(&["3", "8", "20"]), "example.com/gpu": self.pick(&["0", "1", "2"]),
        });
        let images = [(IMAGES[0], 900 << 20), (IMAGES[1], 400 << 20)].into_iter().filter(|_| self.percent(30));
        let images: Vec<Value> = images.map(|(name, size)| json!({"names": [name], "sizeBytes": size})).collect();
        json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "spec": spec,
            "status": {"capacity": room, "allocatable": room, "images": images},
        })
    }

    pub(crate) fn labels(&mut self) -> Value {
        let mut labels = json!({"app": self.pick(&APPS)});
        if self.percent(50) {
            labels["tier"] = json!(self.pick(&["front", "back"]));
        }
        labels
    }

    /// A pod without a node. `strictness` scales the chance of each constraint, in percent.
    pub(crate) fn pod(&mut self, strictness: usize) -> Value {
        self.pods += 1;
        let mut spec = json!({"priority": self.pick(&[0, 0, 5, 10, 20]), "containers": [self.container()]});
        for (field, chance) in [("podAffinity", 25), ("podAntiAffinity", 35)] {
            if self.percent(chance * strictness / 100) {
                spec["affinity"][field][REQUIRED] = (0..self.pick(&[1, 1, 2])).map(|_| self.term()).collect();
            }
            if self.percent(25) {
                let term = json!({"weight": 1 + self.below(100), "podAffinityTerm": self.term()});
                spec["affinity"][field][PREFERRED] = json!([term]);
            }
        }
        if self.percent(30 * strictness / 100) {
            let (first, count) = (self.below(3), self.pick(&[1, 1, 2]));
            spec["topologySpreadConstraints"] = (0..count).map(|n| self.constraint(KEYS[(first + n) % 3])).collect();
        }
        self.add_node_rules(&mut spec);
        if self.percent(8) {
            spec["preemptionPolicy"] = json!("Never");
        }
        let (name, namespace) = (format!("p{}", self.pods), self.pick(&NAMESPACES));
        let metadata = json!({"name": name, "namespace": namespace, "labels": self.labels()});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    }

    fn add_node_rules(&mut self, spec: &mut Value) {
        let rack = json!({"key": "rack", "operator": self.pick(&["In", "NotIn"]), "values": ["a", "b"]});
        let mut named = || json!({"key": "metadata.name", "operator": "In", "values": [self.node_name()]});
        let (one, other) = (named(), named());
        let terms = match self.below(30) {
            0 | 1 => json!([{"matchExpressions": [rack]}]),
            2 => json!([{"matchFields": [one]}, {"matchFields": [other]}]),
            3 => json!([{"matchFields": [one, other]}]),
            _ => Value::Null,
        };
        if !terms.is_null() {
            spec["affinity"]["nodeAffinity"][REQUIRED] = json!({"nodeSelectorTerms": terms});
        }
        if self.percent(15) {
            let term = json!({"weight": 10, "preference": {"matchExpressions": [rack]}});
            spec["affinity"]["nodeAffinity"][PREFERRED] = json!([term]);
        }
        if self.percent(8) {
            spec["nodeSelector"] = json!({KEYS[1]: self.pick(&["a", "b"])});
        }
        if self.percent(30) {
            spec["tolerations"] = json!([{"key": "dedicated", "operator": "Exists"}]);
        }
    }

    fn container(&mut self) -> Value {
        let mut container = json!({"name": "c", "image": self.pick(&IMAGES)});
        if self.percent(85) {
            let (cpu, memory) =
                (self.pick(&["100m", "300m", "700m", "1500m"]), self.pick(&["100Mi", "700Mi", "1500Mi"]));
            container["resources"]["requests"] = json!({"cpu": cpu, "memory": memory});
        }
        if self.percent(12) {
            container["resources"]["requests"]["example.com/gpu"] = json!("1");
            container["resources"]["limits"]["example.com/gpu"] = json!("1");
        }
        if self.percent(15) {
            container["ports"] = json!([{"containerPort": 80, "hostPort": self.pick(&[80, 80, 81])}]);
        }
        container
    }

    fn selector(&mut self) -> Value {
        let expression = |key: &str, operator: &str, values: &[&str]| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
        match self.below(12) {
            0 => json!({}),
            1 => Value::Null,
            2 => expression("tier", self.pick(&["Exists", "DoesNotExist"]), &[]),
            3 => expression("app", "NotIn", &[self.pick(&APPS)]),
            4 | 5 => expression("app", "In", &APPS[..2]),
            6 => json!({"matchLabels": self.labels()}),
            _ => json!({"matchLabels": {"app": self.pick(&APPS)}}),
        }
    }

    fn term(&mut self) -> Value {
        let mut term = json!({"topologyKey": self.pick(&KEYS), "labelSelector": self.selector()});
        if self.percent(25) {
            term["namespaces"] = json!(NAMESPACES[1 + self.below(3)..]);
        }
        match self.below(6) {
            0 => term["namespaceSelector"] = json!({}),
            1 => term["namespaceSelector"] = json!({"matchLabels": {"team": "x"}}),
            _ => {}
        }
        term
    }

    fn constraint(&mut self, key: &str) -> Value {
        let mut constraint = json!({
            "topologyKey": key, "maxSkew": self.pick(&[1, 1, 2]), "labelSelector": self.selector(),
            "whenUnsatisfiable": self.pick(&["DoNotSchedule", "DoNotSchedule", "ScheduleAnyway"]),
            "nodeAffinityPolicy": self.pick(&["Honor", "Ignore"]), "nodeTaintsPolicy": self.pick(&["Honor", "Ignore"]),
        });
        if constraint["whenUnsatisfiable"] == "DoNotSchedule" && self.percent(25) {
            constraint["minDomains"] = json!(3);
        }
        constraint
    }
}
