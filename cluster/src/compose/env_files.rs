//! Turns the `env_file` of a service into references to the variables of those files.

use std::collections::BTreeSet;
use std::path::Path;

use path_clean::clean;
use serde_json::{Value, json};

use super::project::{Mapping, elements, entries, flag_of, text_of};
use super::volumes::relative;
use crate::file::interpolation::{Definitions, Variables, read_text, reference};

/// A list of mappings with an absolute `path` and `required`.
pub fn normalize(files: &Value, dir: &Path) -> Result<Value, String> {
    let normal = elements(files).iter().map(|file| {
        let name = text_of(file).or(text_of(&file["path"]));
        let name = name.ok_or("`env_file` needs a path")?;
        if let Some(format) = text_of(&file["format"]).filter(|it| !it.is_empty()) {
            return Err(format!(
                "`format: {format}` of {name} is not read; remove it, and put the values in single quotes"
            ));
        }
        let is_required = flag_of(&file["required"]).unwrap_or(true);
        Ok(json!({"path": clean(dir.join(name)).to_string_lossy(), "required": is_required}))
    });
    normal.collect()
}

pub fn unavailable(file: &str, name: &str) -> String {
    format!("{file} uses {name}, which is neither in your environment nor in .env; set it there")
}

pub struct EnvFileReader<'a> {
    pub variables: &'a mut Variables,
    /// The names that a compose file could use, although a run of the cluster file does not have them.
    pub local_names: &'a BTreeSet<String>,
    /// The directory of the cluster file.
    pub cluster_dir: &'a Path,
    /// It gets the variables of the files, by their names in the cluster file.
    pub declared: &'a mut Definitions,
}

impl EnvFileReader<'_> {
    /// A run reads each file alone. Compose also lets a value use the service's other variables, so such
    /// a value is refused.
    pub fn read(&mut self, service: &Mapping) -> Result<Mapping, String> {
        let files = service.get("env_file").map_or(&[][..], elements);
        let own = service.get("environment").into_iter().flat_map(entries);
        let own = BTreeSet::from_iter(
            own.filter(|(_, value)| !value.is_null())
                .map(|(name, _)| name),
        );
        let mut all = Mapping::new();
        for (index, file) in files.iter().enumerate() {
            // A file that is listed twice has its first place, and its last settings.
            let is_same = |other: &&Value| other["path"] == file["path"];
            if files[..index].iter().any(|other| is_same(&other)) {
                continue;
            }
            let path = Path::new(file["path"].as_str().unwrap_or_default());
            let shown = relative(path, self.cluster_dir);
            if !path.exists() {
                if files
                    .iter()
                    .rfind(is_same)
                    .is_some_and(|last| last["required"] == true)
                {
                    return Err(format!("its `env_file` {shown} does not exist"));
                }
                continue;
            }
            self.variables.sought.clear();
            let read = self.variables.read_file(&read_text(path)?);
            let read = read.map_err(|why| format!("{shown}: {why}"))?;
            for (name, is_in_file) in &self.variables.sought {
                if own.contains(name)
                    || self.local_names.contains(name)
                    || !is_in_file && all.contains_key(name)
                {
                    return Err(unavailable(&shown, name));
                }
            }
            for (name, definition) in read {
                let declared = format!("{shown}:{name}");
                all.insert(name, reference(&declared).into());
                self.declared.insert(declared, definition);
            }
        }
        Ok(all)
    }
}
