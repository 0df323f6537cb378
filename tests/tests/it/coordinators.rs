//! Coordinators of groups and transactions under faults.
