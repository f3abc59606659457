//! Gives a node's new disk the files that its image has in its volumes, as a container engine does.

use std::io;

use afterimage_disk::disk::SimFs;
use afterimage_disk::fs::{FileExt, Fs};
use afterimage_engine::NodeId;
use afterimage_guest::__private::{Layer, LayerEntry};

use super::ProgramRun;

fn write_all(disk: &SimFs, files: &Layer) -> io::Result<()> {
    let process = disk.process();
    for (path, entry) in files {
        match entry {
            LayerEntry::Dir { .. } => process.create_dir(path)?,
            LayerEntry::File { bytes, .. } => process.create_file(path)?.write_all_at(bytes, 0)?,
            LayerEntry::Link(target) => process.symlink(&target.to_string_lossy(), path)?,
            LayerEntry::HardLink(target) => process.link(target, path)?,
            LayerEntry::Socket | LayerEntry::Removed => {}
        }
    }
    disk.sync_all();
    // These are no operations of the node's program.
    disk.take_ops();
    Ok(())
}

impl ProgramRun {
    pub(super) fn fill_new_disk(&mut self, node: NodeId) {
        let files = &self.disk_files[node.0 as usize - 1];
        if !files.is_empty() {
            let written = write_all(&self.world.machine(node).disk, files);
            self.unless_broken(node, written.map_err(Into::into));
        }
    }
}
