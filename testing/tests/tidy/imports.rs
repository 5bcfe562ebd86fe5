//! Reads which top-level modules of a crate import from which others.
//!
//! Files are found as the compiler finds them, by following `mod` from the crate's root. Code under `#[cfg(test)]` is left out.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The items that `lib.rs` or `main.rs` itself defines, as a module. What it only re-exports belongs to where it comes from.
pub(crate) const ROOT: &str = "(crate root)";

const ITEM_KEYWORDS: [&str; 8] = ["const", "enum", "fn", "static", "struct", "trait", "type", "union"];

/// The imports between the top-level modules of a crate.
#[derive(Default)]
pub(crate) struct Graph {
    pub(crate) modules: BTreeSet<String>,
    /// For each importing and imported module, one import: `<file> imports <path>`.
    pub(crate) edges: BTreeMap<(String, String), String>,
}

enum Token {
    /// An identifier, a literal, `::` or another punctuation mark.
    Word(String),
    Group(Delimiter, Vec<Token>),
}

fn tokens(stream: TokenStream) -> Vec<Token> {
    let mut all = Vec::new();
    let mut trees = stream.into_iter().peekable();
    let is_colon = |tree: &TokenTree| matches!(tree, TokenTree::Punct(mark) if mark.as_char() == ':');
    while let Some(tree) = trees.next() {
        all.push(match tree {
            TokenTree::Group(group) => Token::Group(group.delimiter(), tokens(group.stream())),
            _ if is_colon(&tree) && trees.next_if(is_colon).is_some() => Token::Word("::".to_owned()),
            _ => Token::Word(tree.to_string().trim_start_matches("r#").to_owned()),
        });
    }
    all
}

/// The word at this position; empty for a group and beyond the end.
fn word(tokens: &[Token], at: usize) -> &str {
    match tokens.get(at) {
        Some(Token::Word(word)) => word,
        _ => "",
    }
}

/// The content of the group at this position, if it has this delimiter.
fn group(tokens: &[Token], at: usize, wanted: Delimiter) -> Option<&[Token]> {
    match tokens.get(at) {
        Some(Token::Group(delimiter, inner)) if *delimiter == wanted => Some(inner),
        _ => None,
    }
}

/// A path, and the name that it is imported under.
type Import = (Vec<String>, String);

/// Reads the path, or the `use` tree of several, that begins at `at`, and moves `at` behind it.
fn read_tree(tokens: &[Token], at: &mut usize, mut path: Vec<String>) -> Vec<Import> {
    loop {
        let (part, inner) = (word(tokens, *at), group(tokens, *at, Delimiter::Brace));
        *at += 1;
        if let Some(inner) = inner {
            let branches = inner.split(|token| matches!(token, Token::Word(word) if word == ","));
            let branches = branches.filter(|branch| !branch.is_empty());
            return branches.flat_map(|branch| read_tree(branch, &mut 0, path.clone())).collect();
        }
        path.extend((part != "self").then(|| part.to_owned()));
        if part == "::" || word(tokens, *at) != "::" || word(tokens, *at + 1) == "<" {
            break;
        }
        *at += 1;
    }
    let name = if word(tokens, *at) == "as" { Some(word(tokens, *at + 1).to_owned()) } else { path.last().cloned() };
    vec![(path, name.unwrap_or_default())]
}

/// The module that is being read.
struct Place {
    module: Vec<String>,
    file: PathBuf,
    /// Where the files of its submodules are.
    directory: PathBuf,
}

struct Reader<'a> {
    read: &'a dyn Fn(&Path) -> Option<String>,
    modules: BTreeSet<String>,
    /// The items that the root defines.
    own: BTreeSet<String>,
    /// The names that the root imports or re-exports, each with the first segment of its path.
    aliases: Vec<(String, String)>,
    /// Each path from the root, with the top-level module and the file that use it.
    uses: Vec<(String, PathBuf, Vec<String>)>,
}

impl Reader<'_> {
    fn file(&mut self, place: &Place) {
        let name = place.file.display();
        let text = (self.read)(&place.file).unwrap_or_else(|| panic!("{name} cannot be read"));
        self.code(&tokens(text.parse().unwrap_or_else(|error| panic!("{name}: {error}"))), place, true);
    }

    /// `is_item_level` is false within functions, types and macros.
    fn code(&mut self, tokens: &[Token], place: &Place, is_item_level: bool) {
        let (mut at, mut path_attribute) = (0, None);
        let is_root = place.module.is_empty();
        while let Some(token) = tokens.get(at) {
            let (first, next) = (word(tokens, at), word(tokens, at + 1));
            let attribute = group(tokens, at + 1, Delimiter::Bracket).filter(|_| first == "#").unwrap_or_default();
            let condition = group(attribute, 1, Delimiter::Parenthesis).filter(|_| word(attribute, 0) == "cfg");
            let before = |count| at.checked_sub(count).map_or("", |at| word(tokens, at));
            if condition.is_some_and(|condition| word(condition, 0) == "test") {
                let ends = |at: &usize| {
                    matches!(word(tokens, *at), ";" | ",") || group(tokens, *at, Delimiter::Brace).is_some()
                };
                at = (at..tokens.len()).find(ends).map_or(tokens.len(), |end| end + 1);
                path_attribute = None;
            } else if word(attribute, 0) == "path" {
                path_attribute = Some(word(attribute, 2).trim_matches('"'));
                at += 2;
            } else if first == "mod" && is_item_level {
                self.module(next, group(tokens, at + 2, Delimiter::Brace), path_attribute.take(), place);
                at += 3;
            } else if first == "use" && is_root {
                let is_reexport = before(1) == "pub" || before(2) == "pub";
                at += 1;
                for (mut path, name) in read_tree(tokens, &mut at, Vec::new()) {
                    path.retain(|part| part != "crate");
                    self.aliases.extend(path.first().map(|source| (name, source.clone())));
                    if !is_reexport {
                        self.path(path, place);
                    }
                }
            } else if next == "::" && (is_root && before(1) != "::" || matches!(first, "crate" | "super")) {
                for (path, _) in read_tree(tokens, &mut at, Vec::new()) {
                    self.path(path, place);
                }
            } else {
                match token {
                    Token::Group(_, inner) => self.code(inner, place, false),
                    _ if is_root && is_item_level && ITEM_KEYWORDS.contains(&before(1)) => {
                        self.own.insert(first.to_owned());
                    }
                    // Without `::`, a name in the root can be an imported item, but never a module.
                    _ if is_root && !matches!(before(1), "." | "::") && !self.modules.contains(first) => {
                        self.path(vec![first.to_owned()], place);
                    }
                    Token::Word(_) => {}
                }
                at += 1;
            }
        }
    }

    fn module(&mut self, name: &str, body: Option<&[Token]>, path_attribute: Option<&str>, parent: &Place) {
        let module = [&parent.module[..], &[name.to_owned()]].concat();
        self.modules.insert(module[0].clone());
        let directory = parent.directory.join(name);
        match (body, path_attribute) {
            (Some(body), _) => self.code(body, &Place { module, file: parent.file.clone(), directory }, true),
            (None, Some(path)) => {
                let file = parent.file.with_file_name(path);
                self.file(&Place { module, directory: file.with_file_name(""), file });
            }
            (None, None) => self.file(&Place { module, file: directory.with_extension("rs"), directory }),
        }
    }

    /// Notes a path if it leads through the crate's root.
    fn path(&mut self, mut path: Vec<String>, place: &Place) {
        let up = path.iter().take_while(|part| matches!(part.as_str(), "crate" | "super")).count();
        if up < path.len() && (path[0] == "crate" || up >= place.module.len()) {
            let from = place.module.first().map_or(ROOT, String::as_str);
            self.uses.push((from.to_owned(), place.file.clone(), path.split_off(up)));
        }
    }

    /// The modules that a name in the root can come from. There is none for a name from another crate.
    fn sources<'a>(&'a self, name: &'a str, from: &str) -> Vec<&'a str> {
        let alias = |name: &str| self.aliases.iter().find(|(alias, source)| alias == name && source != name);
        let chain = std::iter::successors(Some(name), |name| alias(name).map(|(_, source)| source.as_str()));
        if name == "*" && from != ROOT {
            self.modules.iter().map(String::as_str).chain([ROOT]).collect()
        } else if let Some(module) = chain.take(self.aliases.len() + 1).find(|name| self.modules.contains(*name)) {
            vec![module]
        } else if self.own.contains(name) {
            vec![ROOT]
        } else if from == ROOT || self.aliases.iter().any(|(alias, _)| alias == name) {
            Vec::new()
        } else {
            let globs = self.aliases.iter().filter(|(alias, source)| alias == "*" && self.modules.contains(source));
            globs.map(|(_, source)| source.as_str()).collect()
        }
    }
}

impl Graph {
    /// The graph of the crate whose root is this file.
    pub(crate) fn of(root: &Path, read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let mut reader =
            Reader { read, modules: BTreeSet::new(), own: BTreeSet::new(), aliases: Vec::new(), uses: Vec::new() };
        reader.file(&Place { module: Vec::new(), file: root.to_owned(), directory: root.with_file_name("") });
        let mut graph = Self::default();
        for (from, file, path) in &reader.uses {
            for to in reader.sources(&path[0], from).into_iter().filter(|to| to != from) {
                let import = || format!("{} imports crate::{}", file.display(), path.join("::"));
                graph.edges.entry((from.clone(), to.to_owned())).or_insert_with(import);
            }
        }
        Self { modules: reader.modules, ..graph }
    }
}
