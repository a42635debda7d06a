//! The API server over a store in memory, asked as clients ask it. Time is paused and randomness seeded, so that whole
//! responses can be compared.
#![expect(clippy::unwrap_used, clippy::panic, reason = "test helpers fail by panicking")]

mod aggregated;
mod answers;
mod arbitrary;
mod audit;
mod bodies;
mod certificates;
mod custom;
mod delete;
mod early;
mod encodings;
mod examples;
mod fairness;
mod fence;
mod forms;
mod full_disk;
mod health;
mod hostile;
mod identity;
mod issuers;
mod list;
mod member_certificates;
mod members;
mod metadata;
mod outbound;
mod owners;
mod plugins;
mod pods;
mod policies;
mod reads;
mod remote;
mod requests;
mod restriction;
mod rights;
mod seed_probes;
mod services;
mod streams;
mod tls;
mod unused_tokens;
mod verbs;
mod watch;
mod webhooks;
mod world;
