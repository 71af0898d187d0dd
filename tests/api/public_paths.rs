//! Every public path of each release. Removing or renaming one is a compile error.

include!("public-paths.inc");
