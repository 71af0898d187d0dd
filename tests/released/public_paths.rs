//! Every public path of commit 0395119. Removing or renaming one fails the build of the tests.

#![allow(unused_imports, deprecated, reason = "resolving each path is the check")]

include!("0395119/public-paths.inc");
