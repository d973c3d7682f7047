/** The part of `/metrics` about who speaks what: connections by protocol, and the requests of Kafka's clients by API. */
import type { Broker } from '../../broker.ts'
import type { KafkaApiCounters } from '../../limits/counters.ts'
import { histogramLines } from './histogram.ts'
import { throttleLines } from './throttle-metrics.ts'

interface Family {
  readonly name: string
  readonly help: string
  readonly read: (counters: KafkaApiCounters) => number
}

const FAMILIES: readonly Family[] = [
  { name: 'tidemark_kafka_requests_total', help: 'Requests of Kafka clients answered', read: ({ latency }) => latency.count },
  {
    name: 'tidemark_kafka_requests_failed_total',
    help: 'Requests of Kafka clients whose answer has an error, be it for one partition',
    read: ({ failedCount }) => failedCount,
  },
  {
    name: 'tidemark_kafka_received_bytes_total',
    help: 'Bytes of the requests of Kafka clients',
    read: ({ receivedBytes }) => receivedBytes,
  },
  { name: 'tidemark_kafka_sent_bytes_total', help: 'Bytes of the answers to Kafka clients', read: ({ sentBytes }) => sentBytes },
]

const LATENCY = 'tidemark_kafka_request_latency_seconds'

function gauge(name: string, help: string, value: string): string[] {
  return [`# HELP ${name} ${help}`, `# TYPE ${name} gauge`, `${name} ${value}`]
}

/** An API is named once a client has used it; there are a few dozen. */
export function renderProtocolMetrics({ portStats, counters, certificate, partitions }: Broker): string {
  const connections = 'tidemark_node_protocol_connections'
  const lines = [`# HELP ${connections} Open connections by what they speak`, `# TYPE ${connections} gauge`]
  for (const [protocol, count] of Object.entries(portStats().protocols)) lines.push(`${connections}{protocol="${protocol}"} ${count}`)
  const shown = certificate()
  if (shown !== undefined) {
    lines.push(
      ...gauge('tidemark_node_certificate_days_left', 'Days until the certificate chain of the node expires', shown.daysLeft.toFixed(2)),
    )
    lines.push(...gauge('tidemark_node_certificate_warnings', 'Certificate warnings listed in /healthz', String(shown.warnings.length)))
    lines.push(...gauge('tidemark_node_tls_connections', 'Open connections with TLS, of all', String(portStats().tlsCount)))
  }
  lines.push(...throttleLines(partitions.throttles))
  const apis = [...counters.kafka]
  if (apis.length === 0) return `${lines.join('\n')}\n`
  for (const { name, help, read } of FAMILIES) {
    lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} counter`)
    for (const [api, one] of apis) lines.push(`${name}{api="${api}"} ${read(one)}`)
  }
  lines.push(`# HELP ${LATENCY} Time from a request being received to its answer; a Fetch waits for records`, `# TYPE ${LATENCY} histogram`)
  for (const [api, { latency }] of apis) lines.push(...histogramLines(LATENCY, latency, `api="${api}"`))
  return `${lines.join('\n')}\n`
}
