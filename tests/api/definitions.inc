include!("0395119/definitions.inc");
include!("6960f0bb/definitions.inc");
include!("34b65939/definitions.inc");
