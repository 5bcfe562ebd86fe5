use std::os::unix::fs::symlink;

use super::*;

const TWO: &str = "# Two maps\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  text: |\n    grüße\n    --- kept\n\
                   ---\napiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: b\n";

fn json(bytes: &[u8]) -> Vec<String> {
    let objects = documents::read(bytes).1.unwrap();
    objects.into_iter().map(|object| String::from_utf8(object.json).unwrap()).collect()
}

fn error(bytes: &[u8]) -> (usize, String) {
    documents::read(bytes).1.map(|objects| objects.len()).unwrap_err()
}

#[test]
fn the_key_that_serde_json_reserves_is_an_ordinary_one() {
    let object =
        r#"{"apiVersion":"a/v1","kind":"A","metadata":{"name":"a"},"spec":{"$serde_json::private::RawValue":"1"}}"#;
    let list = format!(r#"{{"apiVersion": "v1", "kind": "List", "items": [{object}]}}"#);
    for file in [object, &list, &format!("# YAML\n{object}")] {
        assert_eq!(json(file.as_bytes()), [object]);
    }
}

#[test]
fn files_as_people_save_them_give_the_same_objects() {
    let expected = json(TWO.as_bytes());
    assert!(expected.len() == 2 && expected[0].contains(r#""grüße\n--- kept\n""#), "{expected:?}");
    let (windows, items) = (format!("\u{feff}{}", TWO.replace('\n', "\r\n")), expected.join(",\n\t"));
    let variants: [Vec<u8>; 12] = [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into(),
        TWO.replace('\n', "\r").into(),
        TWO.trim_end().into(),
        format!("%YAML 1.2\n---\n---\n# nothing\n--- # first\n{TWO}...\n---\nnull\n---").into(),
        TWO.replace("\n---\n", "\n--- \t\n\u{feff}").into(),
        TWO.replace("  name: b", "  name: b\n  uid: u\n  resourceVersion: '7'\n  managedFields: []").into(),
        expected.join("\n").into(),
        expected.join("\n--- ").into(),
        format!(r#"{{"apiVersion": "v1", "kind": "List", "items": [{items}]}}"#).into(),
        format!("apiVersion: v1\nkind: ConfigMapList\nitems:\n- {}\n- metadata: {{name: b}}\n", expected[0].as_str())
            .into(),
    ];
    let values = |texts: Vec<String>| -> Vec<serde_json::Value> {
        texts.iter().map(|text| serde_json::from_str(text).unwrap()).collect()
    };
    for variant in variants {
        assert_eq!(values(json(&variant)), values(expected.clone()), "{}", String::from_utf8_lossy(&variant));
    }
    assert_eq!(json(b"# all commented out\n"), [""; 0]);
}

#[test]
fn an_error_has_the_line_of_the_file_and_none_of_its_text() {
    let lines: Vec<usize> = documents::read(TWO.as_bytes()).1.unwrap().iter().map(|object| object.line).collect();
    assert_eq!(lines, [2, 10]);
    let (line, message) = error(format!("{TWO}  labels: hunter2: x\n").as_bytes());
    assert!(line == 14 && !message.contains("hunter2"), "{line}: {message}");
    for (bytes, line, text) in [
        (TWO.replace("name: b", "generateName: b").into_bytes(), 10, "metadata.name"),
        (format!("{TWO}---\n\njust text\n").into_bytes(), 16, "apiVersion"),
        (format!("{TWO}  annotations: {{kontiki.io/prune: false}}\n").into_bytes(), 10, "in quotes"),
        (b"{\n\"kind\": \"ConfigMap\",\n\"data\": {".to_vec(), 3, "EOF"),
        (b"kind: ConfigMap\n# gr\xfc\xdfe\n".to_vec(), 2, "UTF-8"),
        (Vec::new(), 1, "empty"),
    ] {
        let found = error(&bytes);
        assert!(found.0 == line && found.1.contains(text), "{text}: {found:?}");
    }
}

#[test]
fn a_file_in_an_unknown_encoding_is_refused_and_still_names_its_objects() {
    let unmarked: Vec<u8> = TWO.replace("name: b", "name: shop").encode_utf16().flat_map(u16::to_be_bytes).collect();
    let (text, objects) = documents::read(&unmarked);
    assert!(objects.is_err() && text.contains("shop"), "{text}");
}

async fn names(directory: &mut Directory) -> Vec<String> {
    directory.refresh().await;
    directory.refresh().await;
    directory.files().keys().cloned().collect()
}

#[tokio::test]
async fn hidden_skipped_and_other_files_are_left_out() {
    let root = tempfile::tempdir().unwrap();
    let files = ["a.yaml", "b.JSON", "c.yml", "c.yml.skip", ".d.yaml", "e.yaml~", "sub/f.yaml", ".git/g.yaml"];
    for file in files.iter().chain(&["off/h.yaml", "off.skip"]) {
        let path = root.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, TWO).unwrap();
    }
    symlink(root.path(), root.path().join("sub/loop")).unwrap();
    symlink("nowhere", root.path().join("broken")).unwrap();
    assert_eq!(names(&mut Directory::new(root.path().into(), false)).await, ["a.yaml", "b.JSON"]);
    let mut directory = Directory::new(root.path().into(), true);
    assert_eq!(names(&mut directory).await, ["a.yaml", "b.JSON", "broken", "sub/f.yaml"]);
    assert!(directory.files()["broken"].may_have("any") && !directory.files()["a.yaml"].may_have("any"));
    assert!(directory.is_skipped("off/gone.yaml") && !directory.refresh().await);
}

#[tokio::test]
async fn a_change_counts_at_the_second_scan_and_a_swapped_directory_is_lost() {
    let parent = tempfile::tempdir().unwrap();
    let (root, file) = (parent.path().join("manifests"), parent.path().join("manifests/a.yaml"));
    let mut directory = Directory::new(root.clone(), true);
    assert!(names(&mut directory).await.is_empty() && directory.is_lost());
    fs::create_dir(&root).unwrap();
    fs::write(&file, &TWO[..20]).unwrap();
    assert!(!directory.refresh().await && directory.is_changing());
    fs::write(&file, TWO).unwrap();
    assert!(!directory.refresh().await && directory.refresh().await && !directory.is_changing());
    fs::remove_file(&file).unwrap();
    assert!(!directory.refresh().await && directory.files()["a.yaml"].objects.len() == 2);
    assert!(directory.refresh().await && !directory.is_lost());

    fs::write(&file, TWO).unwrap();
    assert_eq!(names(&mut directory).await, ["a.yaml"]);
    fs::rename(&root, parent.path().join("aside")).unwrap();
    fs::create_dir(&root).unwrap();
    assert!(names(&mut directory).await.is_empty() && directory.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_problem_is_reported_when_it_lasts_and_again_when_it_changes() {
    let mut warnings = Warnings::new("/m".into(), Duration::from_secs(2));
    let problem = |message: &str| [Problem::new("a.yaml", Some(3), message)];
    assert!(warnings.due(&problem("first")).is_empty());
    tokio::time::advance(Duration::from_secs(2)).await;
    assert_eq!(warnings.due(&problem("first"))[0].1, "/m/a.yaml:3: first");
    assert!(warnings.due(&problem("first")).is_empty());
    assert_eq!(warnings.due(&problem("second")).len(), 1);
    tokio::time::advance(REPEAT).await;
    assert_eq!(warnings.due(&problem("second")).len(), 1);
}
