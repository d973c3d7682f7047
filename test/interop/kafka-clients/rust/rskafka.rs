//! Test program for rskafka; see ../contract.ts. The library has no consumer groups and no partitioner.
use std::collections::BTreeSet;
use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::stdin;
use std::mem::take;
use std::time::Duration;

use chrono::Utc;
use rskafka::BackoffConfig;
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, error};
use rskafka::record::Record;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;

const BATCH_RECORDS: usize = 100;
const FETCH_BYTES: i32 = 1024 * 1024;
const WAIT_MS: i32 = 500;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let brokers = words[0].split(',').map(String::from).collect();
    let patience = BackoffConfig { max_backoff: Duration::from_secs(1), ..BackoffConfig::default() };
    let client = ClientBuilder::new(brokers).backoff_config(patience).build().await?;
    match words[1..] {
        ["produce", topic] => produce(&client, topic).await?,
        ["fetch", topic, count] => fetch(&client, topic, count.parse()?).await?,
        ["create", topic, partitions] => client.controller_client()?.create_topic(topic, partitions.parse()?, 1, 10_000).await?,
        ["delete", topic] => client.controller_client()?.delete_topic(topic, 10_000).await?,
        ["topics"] => {
            for topic in client.list_topics().await? {
                println!("{}\t{}", topic.name, topic.partitions.len());
            }
        }
        _ => return Err("there is no such command".into()),
    }
    Ok(())
}

async fn produce(client: &Client, topic: &str) -> Result<(), Box<dyn Error>> {
    let mut writers = JoinSet::new();
    let mut queues = Vec::new();
    for partition in partitions(client, topic).await? {
        let (queue, records) = unbounded_channel();
        queues.push(queue);
        writers.spawn(write(client.partition_client(topic, partition, UnknownTopicHandling::Retry).await?, records));
    }
    for line in stdin().lines() {
        let line = line?;
        let (key, value) = line.split_once('\t').ok_or("a line without a tab")?;
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let record = Record { key: Some(key.into()), value: Some(value.into()), headers: Default::default(), timestamp: Utc::now() };
        queues[hasher.finish() as usize % queues.len()].send(record)?;
    }
    drop(queues);
    while let Some(written) = writers.join_next().await {
        written??;
    }
    Ok(())
}

/// Sends the records received since the last batch, until the input is closed.
async fn write(partition: PartitionClient, mut records: UnboundedReceiver<Record>) -> error::Result<()> {
    let mut batch = Vec::new();
    while records.recv_many(&mut batch, BATCH_RECORDS).await > 0 {
        partition.produce(take(&mut batch), Compression::NoCompression).await?;
    }
    Ok(())
}

async fn fetch(client: &Client, topic: &str, count: usize) -> Result<(), Box<dyn Error>> {
    let mut wanted = count;
    let mut readers = Vec::new();
    for partition in partitions(client, topic).await? {
        let reader = client.partition_client(topic, partition, UnknownTopicHandling::Retry).await?;
        readers.push((reader.get_offset(OffsetAt::Earliest).await?, reader));
    }
    while wanted > 0 {
        for (offset, reader) in &mut readers {
            let (records, _) = reader.fetch_records(*offset, 1..FETCH_BYTES, WAIT_MS).await?;
            for found in records.into_iter().take(wanted) {
                let text = |bytes: Option<Vec<u8>>| String::from_utf8(bytes.unwrap_or_default());
                println!("{}\t{}\t{}\t{}", reader.partition(), found.offset, text(found.record.key)?, text(found.record.value)?);
                *offset = found.offset + 1;
                wanted -= 1;
            }
        }
    }
    Ok(())
}

async fn partitions(client: &Client, name: &str) -> Result<BTreeSet<i32>, Box<dyn Error>> {
    let topics = client.list_topics().await?;
    Ok(topics.into_iter().find(|topic| topic.name == name).ok_or("there is no such topic")?.partitions)
}
