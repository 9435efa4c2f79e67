//! Writes the branches above changed leaves. bbolt relies on three invariants when it deletes: all leaves have one depth,
//! a branch has each child's first key, and a branch has at least two children.
use crate::{
    Transaction, damage,
    node::{self, Content, Link},
};
use bytes::Bytes;
use detcd_core::checkpoint::page::{ELEMENT_BYTES, PAGE_HEADER_BYTES};
use futures_util::{FutureExt, future::BoxFuture};
use std::io;

/// A changed branch with fewer children is merged with a neighbour.
const CHILDREN_MIN: usize = 4;

/// A node with its first key.
pub type Child = (Bytes, Link);

pub enum Node {
    Stored(Child),
    /// A branch with at least one child.
    Unwritten(Vec<Node>),
}

impl Transaction<'_> {
    /// Writes a bucket whose top level is `nodes`, and returns its root.
    pub(crate) async fn write_tree(&mut self, nodes: Vec<Node>) -> io::Result<Link> {
        let mut nodes = self.write_level(nodes).await?;
        loop {
            if nodes.len() > 1 {
                nodes = self.write_parents(&nodes).await?;
                continue;
            }
            match nodes.pop() {
                Some(Node::Stored((_, root))) => return Ok(root),
                Some(Node::Unwritten(only_child)) => nodes = only_child,
                None => return self.write(Content::Leaf(&[])).await,
            }
        }
    }

    /// Writes siblings and their subtrees. Only a branch with one child and no sibling stays unwritten.
    fn write_level(&mut self, nodes: Vec<Node>) -> BoxFuture<'_, io::Result<Vec<Node>>> {
        async move {
            let (mut done, mut rest) = (Vec::new(), nodes.into_iter().peekable());
            while let Some(node) = rest.next() {
                let Node::Unwritten(mut children) = node else {
                    done.push(node);
                    continue;
                };
                loop {
                    while let Some(Node::Unwritten(more)) =
                        rest.next_if(|next| matches!(next, Node::Unwritten(_)))
                    {
                        children.extend(more);
                    }
                    children = self.write_level(children).await?;
                    if children.len() >= CHILDREN_MIN {
                        break;
                    } else if let Some(next) = rest.next() {
                        children.extend(self.dissolve(next).await?);
                    } else if let Some(previous) = done.pop() {
                        children.splice(..0, self.dissolve(previous).await?);
                    } else if children.len() == 1 {
                        return Ok(vec![Node::Unwritten(children)]);
                    } else {
                        break;
                    }
                }
                done.extend(self.write_parents(&children).await?);
            }
            Ok(done)
        }
        .boxed()
    }

    /// Gives up a branch for its children.
    async fn dissolve(&mut self, branch: Node) -> io::Result<Vec<Node>> {
        match branch {
            Node::Unwritten(children) => Ok(children),
            Node::Stored((_, link)) => {
                self.replaced.push(link.extent);
                Ok(self.read_branch(link).await?.into_iter().map(Node::Stored).collect())
            }
        }
    }

    pub(crate) async fn read_branch(&mut self, link: Link) -> io::Result<Vec<Child>> {
        node::decode_branch(&self.read(link).await?).map_err(damage(link.extent.first))
    }

    /// Spreads two or more children evenly over new branches.
    async fn write_parents(&mut self, children: &[Node]) -> io::Result<Vec<Node>> {
        let element = |child: &Node| match child {
            Node::Stored((key, link)) => ((key.clone(), Bytes::new()), *link),
            Node::Unwritten(_) => unreachable!("a node with a sibling is written"),
        };
        let (rows, links): (Vec<_>, Vec<_>) = children.iter().map(element).unzip();
        let key_bytes = rows.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
        let per_page =
            (self.backend.page_bytes - PAGE_HEADER_BYTES) / (ELEMENT_BYTES + key_bytes + Link::BYTES);
        let (count, mut parents) = (rows.len().div_ceil(per_page.max(CHILDREN_MIN)), Vec::new());
        for number in 0..count {
            let (first, end) = (number * rows.len() / count, (number + 1) * rows.len() / count);
            let link = self.write(Content::Branch(&rows[first..end], &links[first..end])).await?;
            parents.push(Node::Stored((rows[first].0.clone(), link)));
        }
        Ok(parents)
    }
}
