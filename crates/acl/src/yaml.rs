//! Reads a YAML document into a tree with line numbers, for `plain_acl.yml` and `skua apply`.
//!
//! Every scalar stays the text that was written, so `no` and `007` are names unless the caller asks
//! for a boolean or a number. The library's own tree would convert them, has no lines, and has no
//! limits.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// The deepest nesting of lists and tables.
const NESTING_DEPTH_MAX: usize = 32;
/// A text counts as one more node per this many bytes.
const BYTES_PER_NODE: usize = 64;
/// The key that copies the members of other tables.
const MERGE_KEY: &str = "<<";

/// A mistake in a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct YamlError {
    pub line: usize,
    pub cause: String,
}

impl YamlError {
    pub fn new(line: usize, cause: impl Into<String>) -> Self {
        Self { line, cause: cause.into() }
    }
}

/// A value and its line. The value of a table's member has the line of its key.
#[derive(Clone, Default)]
pub struct YamlNode {
    pub line: usize,
    pub value: YamlValue,
    /// The number of nodes and of levels if all aliases were copied.
    size: usize,
    depth: usize,
}

#[derive(Clone, Default)]
pub enum YamlValue {
    #[default]
    Null,
    Text(Rc<str>),
    List(Rc<[YamlNode]>),
    /// No key occurs twice.
    Table(Rc<[(Rc<str>, YamlNode)]>),
}

impl YamlNode {
    pub fn text(&self) -> Option<&str> {
        if let YamlValue::Text(text) = &self.value { Some(text) } else { None }
    }

    /// The member `key`, if this is a table.
    pub fn get(&self, key: &str) -> Option<&YamlNode> {
        let YamlValue::Table(members) = &self.value else { return None };
        members.iter().find(|(name, _)| **name == *key).map(|(_, node)| node)
    }
}

/// A list or table that has not ended. The nodes of a table are its keys and values in turn.
struct OpenCollection {
    line: usize,
    anchor: usize,
    nodes: Vec<YamlNode>,
}

impl OpenCollection {
    fn close(self, is_table: bool) -> Result<YamlNode, YamlError> {
        let size = 1 + self.nodes.iter().map(|node| node.size).sum::<usize>();
        let depth = 1 + self.nodes.iter().map(|node| node.depth).max().unwrap_or(0);
        let value = if is_table { table(self.nodes)? } else { YamlValue::List(self.nodes.into()) };
        Ok(YamlNode { line: self.line, value, size, depth })
    }
}

fn table(nodes: Vec<YamlNode>) -> Result<YamlValue, YamlError> {
    let (mut members, mut keys, mut merged) = (Vec::new(), HashSet::new(), Vec::new());
    let mut nodes = nodes.into_iter();
    while let Some((YamlNode { line, value: key, .. }, node)) = nodes.next().zip(nodes.next()) {
        let YamlValue::Text(key) = key else {
            return Err(YamlError::new(line, "a key must be a text"));
        };
        if !keys.insert(key.clone()) {
            let key: String = key.chars().take(100).collect();
            return Err(YamlError::new(line, format!("the key `{key}` occurs twice")));
        }
        match &node.value {
            _ if *key != *MERGE_KEY => members.push((key, YamlNode { line, ..node })),
            YamlValue::List(tables) => merged.extend(tables.iter().cloned()),
            _ => merged.push(YamlNode { line, ..node }),
        }
    }
    for node in merged {
        let YamlValue::Table(more) = &node.value else {
            return Err(YamlError::new(node.line, "`<<` needs a table, or a list of tables"));
        };
        members.extend(more.iter().filter(|(key, _)| keys.insert(key.clone())).cloned());
    }
    Ok(YamlValue::Table(members.into()))
}

/// Reads the only document of `text`. Anchors and aliases may stand for `copies_max` nodes, because
/// nested aliases can multiply the size of a document.
pub fn parse(text: &str, copies_max: usize) -> Result<YamlNode, YamlError> {
    let mut parser = Parser::new_from_str(text.trim_start_matches('\u{feff}'));
    let (mut open, mut anchors) = (Vec::<OpenCollection>::new(), HashMap::<usize, YamlNode>::new());
    let (mut root, mut copies) = (YamlNode::default(), 0);
    loop {
        let next = parser.next_token();
        let (event, mark) = next.map_err(|it| YamlError::new(it.marker().line(), it.info()))?;
        let line = mark.line();
        let (node, anchor) = match event {
            Event::StreamEnd => return Ok(root),
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                if open.len() == NESTING_DEPTH_MAX {
                    return Err(YamlError::new(
                        line,
                        format!("more than {NESTING_DEPTH_MAX} levels"),
                    ));
                }
                open.push(OpenCollection { line, anchor, nodes: Vec::new() });
                continue;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(last) = open.pop() else { continue };
                let anchor = last.anchor;
                (last.close(event == Event::MappingEnd)?, anchor)
            }
            Event::Scalar(text, style, anchor, _) => {
                let is_null = style == TScalarStyle::Plain
                    && ["", "~", "null", "Null", "NULL"].contains(&text.as_str());
                let size = 1 + text.len() / BYTES_PER_NODE;
                let value = if is_null { YamlValue::Null } else { YamlValue::Text(text.into()) };
                (YamlNode { line, value, size, depth: 0 }, anchor)
            }
            Event::Alias(anchor) => {
                let node = anchors.get(&anchor).cloned();
                let node = node.ok_or_else(|| YamlError::new(line, "an alias contains itself"))?;
                copies += node.size;
                (YamlNode { line, ..node }, 0)
            }
            _ => continue,
        };
        if anchor > 0 {
            copies += node.size;
            anchors.insert(anchor, node.clone());
        }
        if copies > copies_max {
            let cause = format!("anchors and aliases make more than {copies_max} nodes");
            return Err(YamlError::new(line, cause));
        }
        if open.len() + node.depth > NESTING_DEPTH_MAX {
            return Err(YamlError::new(line, format!("more than {NESTING_DEPTH_MAX} levels")));
        }
        match (open.last_mut(), &root.value, &node.value) {
            (Some(outer), ..) => outer.nodes.push(node),
            (None, _, YamlValue::Null) => {}
            (None, YamlValue::Null, _) => root = node,
            _ => return Err(YamlError::new(node.line, "the file has a second document")),
        }
    }
}
