/** Generates the lists of supported Kafka APIs and tested Kafka clients. */
import { APIS } from '../../broker/transport/kafka/apis.ts'
import { CLIENTS } from '../../test/interop/kafka-clients/clients.ts'

export function kafkaTable(): string {
  const rows = APIS.map(({ name, schema, versions }) => `| ${schema.key} | ${name} | ${versions.join(' to ')} |`)
  return ['| key | API | versions |', '|---|---|---|', ...rows].join('\n')
}

export function clientList(): string {
  const clients = CLIENTS.map(({ name, version }) => `${name} ${version}`)
  return `${clients.slice(0, -1).join(', ')} and ${clients.at(-1)}.`
}
