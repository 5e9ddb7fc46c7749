//! What a Rust file uses and defines.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::parse::{ParseStream, Parser};
use syn::{Ident, ImplItem, Item, ItemUse, Token, UseTree, Visibility, token};

/// A path or a single identifier in the code. An import of a list has one for each entry.
pub struct Usage {
    pub line: usize,
    pub segments: Vec<String>,
    pub kind: UsageKind,
}

#[derive(PartialEq)]
pub enum UsageKind {
    Import,
    MethodCall,
    Other,
}

impl Usage {
    /// Whether `part`, such as `HashMap` or `std::fs`, occurs in the path.
    pub fn contains(&self, part: &str) -> bool {
        let part = Vec::from_iter(part.split("::"));
        self.segments.windows(part.len()).any(|window| window == part)
    }

    /// The number of times that the path starts with `super`.
    pub fn levels_up(&self) -> usize {
        self.segments.iter().take_while(|segment| *segment == "super").count()
    }
}

/// A function, constant or type that is defined at the top of a file, or in an `impl` block.
pub struct Definition {
    pub name: String,
    pub visibility: Visibility,
    pub is_method: bool,
}

pub fn parse(source: &str) -> syn::File {
    syn::parse_file(source).expect("valid Rust")
}

/// Parses a file, and drops its unit tests.
pub fn product_code(source: &str) -> syn::File {
    let mut file = parse(source);
    file.items.retain(|item| !matches!(item, Item::Mod(module) if module.ident == "tests"));
    file
}

pub fn tokens(source: &str) -> TokenStream {
    source.parse().expect("Rust tokens")
}

/// Scans tokens instead of the syntax tree, because that lacks the arguments of macros.
pub fn usages(code: &impl ToTokens) -> Vec<Usage> {
    scan.parse2(code.to_token_stream()).expect("Rust tokens")
}

fn scan(input: ParseStream<'_>) -> syn::Result<Vec<Usage>> {
    let mut found = Vec::new();
    while !input.is_empty() {
        if input.peek(Token![use]) && input.fork().parse::<ItemUse>().is_ok() {
            found.extend(imports(&[], &input.parse::<ItemUse>()?.tree));
            continue;
        }

        match input.parse()? {
            TokenTree::Group(group) => found.extend(scan.parse2(group.stream())?),
            TokenTree::Punct(dot) if dot.as_char() == '.' && input.peek(Ident) && input.peek2(token::Paren) => {
                found.push(usage(&[], &input.parse()?, UsageKind::MethodCall));
            }
            TokenTree::Ident(first) => {
                let mut path = usage(&[], &first, UsageKind::Other);
                while input.peek(Token![::]) && input.peek3(Ident::peek_any) {
                    input.parse::<Token![::]>()?;
                    path.segments.push(Ident::parse_any(input)?.to_string());
                }
                found.push(path);
            }
            TokenTree::Punct(_) | TokenTree::Literal(_) => {}
        }
    }
    Ok(found)
}

fn imports(parent: &[String], tree: &UseTree) -> Vec<Usage> {
    match tree {
        UseTree::Path(path) => imports(&[parent, &[path.ident.to_string()]].concat(), &path.tree),
        UseTree::Group(list) => list.items.iter().flat_map(|tree| imports(parent, tree)).collect(),
        UseTree::Name(name) => vec![usage(parent, &name.ident, UsageKind::Import)],
        UseTree::Rename(rename) => vec![usage(parent, &rename.ident, UsageKind::Import)],
        UseTree::Glob(glob) => {
            let segments = [parent, &["*".to_owned()]].concat();
            vec![Usage { line: glob.star_token.span.start().line, segments, kind: UsageKind::Import }]
        }
    }
}

fn usage(parent: &[String], last: &Ident, kind: UsageKind) -> Usage {
    Usage { line: last.span().start().line, segments: [parent, &[last.to_string()]].concat(), kind }
}

pub fn definitions(file: &syn::File) -> Vec<Definition> {
    let mut found = Vec::new();
    let mut add = |name: &Ident, visibility: &Visibility, is_method| {
        found.push(Definition { name: name.to_string(), visibility: visibility.clone(), is_method });
    };

    for item in &file.items {
        match item {
            Item::Fn(item) => add(&item.sig.ident, &item.vis, false),
            Item::Const(item) => add(&item.ident, &item.vis, false),
            Item::Struct(item) => add(&item.ident, &item.vis, false),
            Item::Enum(item) => add(&item.ident, &item.vis, false),
            Item::Type(item) => add(&item.ident, &item.vis, false),
            Item::Impl(block) => {
                for item in &block.items {
                    match item {
                        ImplItem::Fn(item) => add(&item.sig.ident, &item.vis, item.sig.receiver().is_some()),
                        ImplItem::Const(item) => add(&item.ident, &item.vis, false),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    found
}
