//! Encodes and decodes the inode numbers in FUSE requests. One mount holds many recorded
//! directories, and each numbers its own *nodes*: its files, links and subdirectories.

use std::ffi::OsStr;

use fuser::{Errno, INodeNo};

use crate::capture::tree::{self, Result};

/// The kernel knows a node by one number. The number of the recorded directory is in the upper
/// bits, and the number of the node in that directory is in the lower ones.
const NODE_BITS: u32 = 40;

/// The node number reserved for a program's standard output. Also the mask of the node bits.
const OUTPUT: u64 = (1 << NODE_BITS) - 1;

/// A decoded inode number. Recorded directories count from 1, which leaves 0 for the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inode {
    /// The root of the mount.
    Root,
    /// The standard output of the programs that run in the directory with this number.
    Output(u64),
    /// The number of a recorded directory, and the number of a node in it.
    Node(u64, u64),
}

const OUTPUT_NAME: &str = ".output-";
const NODE_NAME: &str = ".node-";

impl Inode {
    /// Looks up a name in the root of the mount: `N` is the recorded directory N, `.output-N` is
    /// its output, and `.node-INO` is any file. A listing of the root shows only the directories.
    pub fn named(name: &OsStr) -> Result<Inode> {
        let name = name.to_str().ok_or(Errno::ENOENT)?;
        let number = |text: &str| text.parse().map_err(|_| Errno::ENOENT);
        if let Some(dir) = name.strip_prefix(OUTPUT_NAME) {
            return Ok(Inode::Output(number(dir)?));
        }
        match name.strip_prefix(NODE_NAME) {
            Some(ino) => Ok(Inode::of(INodeNo(number(ino)?))),
            None => Ok(root_of(number(name)?)),
        }
    }

    pub fn name_of_output(dir: u64) -> String {
        format!("{OUTPUT_NAME}{dir}")
    }

    /// The name under which the recorder can open a file in the root, even after it was deleted.
    pub fn name_of_node(ino: u64) -> String {
        format!("{NODE_NAME}{ino}")
    }

    /// Another node of the same directory.
    pub fn sibling(self, node: u64) -> Inode {
        match self {
            Inode::Node(dir, _) => Inode::Node(dir, node),
            other => other,
        }
    }

    pub fn of(ino: INodeNo) -> Inode {
        match (ino.0 >> NODE_BITS, ino.0 & OUTPUT) {
            (0, _) => Inode::Root,
            (dir, OUTPUT) => Inode::Output(dir),
            (dir, node) => Inode::Node(dir, node),
        }
    }

    pub fn ino(self) -> u64 {
        match self {
            Inode::Root => INodeNo::ROOT.0,
            Inode::Output(dir) => dir << NODE_BITS | OUTPUT,
            Inode::Node(dir, node) => dir << NODE_BITS | node,
        }
    }
}

/// The recorded directory itself.
pub fn root_of(dir: u64) -> Inode {
    Inode::Node(dir, tree::ROOT)
}
