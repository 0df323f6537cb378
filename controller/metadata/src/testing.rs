//! A command that the unit tests of several modules share.

use chronik_types::id::BrokerId;
use uuid::Uuid;

use crate::command::RegisterBroker;

pub fn registration(broker_id: i32, incarnation: u128, storage: u128) -> RegisterBroker {
    RegisterBroker {
        broker_id: BrokerId(broker_id),
        incarnation_id: Uuid::from_u128(incarnation),
        rpc_address: format!("b{broker_id}:1"),
        rpc_ip: None,
        rack: None,
        storage_id: Uuid::from_u128(storage),
        held: None,
        transaction_version: 2,
    }
}
