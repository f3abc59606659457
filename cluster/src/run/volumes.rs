//! Gives a node's new disk the files that its image has in its volumes, as a container engine does.

use std::io;

use afterimage_disk::disk::SimFs;
use afterimage_disk::fs::{FileExt, Fs};
use afterimage_guest::{Layer, LayerEntry, Machine};

pub(super) fn fill(disk: &SimFs, files: &Layer, machine: &mut Machine) -> io::Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let process = disk.process();
    for (path, entry) in files {
        match entry {
            LayerEntry::Dir { .. } => process.create_dir(path)?,
            LayerEntry::File { bytes, .. } => process.create_file(path)?.write_all_at(bytes, 0)?,
            LayerEntry::Link(target) => process.symlink(&target.to_string_lossy(), path)?,
            LayerEntry::HardLink(target) => process.link(target, path)?,
            LayerEntry::Socket | LayerEntry::Removed => {}
        }
        if let LayerEntry::Dir { mode, .. } | LayerEntry::File { mode, .. } = entry {
            machine.set_file_mode(process.id(path)?, *mode);
        }
    }
    disk.sync_all();
    // These are no operations of the node's program.
    disk.take_ops();
    Ok(())
}
