//! Role changes, which reach every component in a fixed order.
