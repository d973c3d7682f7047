import { expect, it } from 'vitest'
import { FIND_COORDINATOR, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { startTidemark } from '../../../testing/index.ts'

it('counts connections by protocol, and Kafka requests by API, with their errors, bytes and latency', async () => {
  await using node = await startTidemark()
  await node.connect()
  using client = await RawClient.connect(node.port)
  await client.ask(METADATA, 12, { topics: [] })
  await client.ask(METADATA, 12, { topics: [{ name: 'nowhere', topicId: 'AAAAAAAAAAAAAAAAAAAAAA' }] })
  await client.ask(FIND_COORDINATOR, 4, { keyType: 7, coordinatorKeys: ['k'] })
  const text = await (await fetch(`http://${node.address}/metrics`)).text()
  const value = (name: string): number =>
    Number(
      text
        .split('\n')
        .find((line) => line.startsWith(`${name} `))
        ?.split(' ')[1],
    )
  expect(value('tidemark_node_protocol_connections{protocol="kafka"}')).toBe(1)
  expect(value('tidemark_node_protocol_connections{protocol="http"}')).toBe(1)
  expect(value('tidemark_kafka_requests_total{api="Metadata"}')).toBe(2)
  expect(value('tidemark_kafka_requests_failed_total{api="Metadata"}')).toBe(1)
  expect(value('tidemark_kafka_requests_failed_total{api="FindCoordinator"}')).toBe(1)
  expect(value('tidemark_kafka_received_bytes_total{api="Metadata"}')).toBeGreaterThan(30)
  expect(value('tidemark_kafka_sent_bytes_total{api="Metadata"}')).toBeGreaterThan(30)
  expect(value('tidemark_kafka_request_latency_seconds_bucket{api="Metadata",le="+Inf"}')).toBe(2)
  expect(value('tidemark_kafka_request_latency_seconds_count{api="Metadata"}')).toBe(2)
  expect(value('tidemark_produce_latency_seconds_count')).toBe(0)
})
