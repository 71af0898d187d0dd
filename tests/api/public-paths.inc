include!("0395119/public-paths.inc");
include!("6960f0bb/public-paths.inc");
include!("34b65939/public-paths.inc");
