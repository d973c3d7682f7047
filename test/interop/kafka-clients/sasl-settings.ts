/** The SASL_SSL settings of each client, in its own format. Most programs receive them in `KAFKA_SETTINGS`. */
import { readFileSync, writeFileSync } from 'node:fs'
import { PASSWORD, type SecureNode, USER } from './secure-node.ts'

export interface LogIn {
  readonly mechanism: string
  /** Environment variables for the client's program. */
  environment(node: SecureNode): Readonly<Record<string, string>>
}

function logIn(mechanism: string, settingsOf: (node: SecureNode) => object | string): LogIn {
  return {
    mechanism,
    environment: (node) => {
      const settings = settingsOf(node)
      return { KAFKA_SETTINGS: typeof settings === 'string' ? settings : JSON.stringify(settings) }
    },
  }
}

/** Settings for librdkafka and the clients that use its property names. */
function settingsOfRdkafka(mechanism: string, { authority }: SecureNode): Record<string, string> {
  return {
    'security.protocol': 'SASL_SSL',
    'ssl.ca.location': authority,
    'sasl.mechanism': mechanism,
    'sasl.username': USER,
    'sasl.password': PASSWORD,
  }
}

function linesOf(settings: Readonly<Record<string, string>>): string {
  return Object.entries(settings)
    .map(([name, value]) => `${name}=${value}\n`)
    .join('')
}

/** Properties for Kafka's Java client and tools. */
export function settingsOfJava(mechanism: string, user: string, password: string, { authority }: Pick<SecureNode, 'authority'>): string {
  const module = mechanism === 'PLAIN' ? 'plain.PlainLoginModule' : 'scram.ScramLoginModule'
  return linesOf({
    'security.protocol': 'SASL_SSL',
    'ssl.truststore.type': 'PEM',
    'ssl.truststore.location': authority,
    'sasl.mechanism': mechanism,
    'sasl.jaas.config': `org.apache.kafka.common.security.${module} required username="${user}" password="${password}";`,
  })
}

/** The authentication settings of each client, by client name. Clients without an entry are tested only without authentication. */
export const SASL_SETTINGS: Readonly<Record<string, LogIn>> = {
  kcat: {
    mechanism: 'SCRAM-SHA-256',
    environment: (node) => {
      const path = `${node.authority}.kcat`
      writeFileSync(path, linesOf(settingsOfRdkafka('SCRAM-SHA-256', node)), { mode: 0o600 })
      return { KCAT_CONFIG: path }
    },
  },
  'confluent-kafka': logIn('SCRAM-SHA-512', (node) => settingsOfRdkafka('SCRAM-SHA-512', node)),
  'kafka-python': logIn('SCRAM-SHA-256', ({ authority }) => ({
    security_protocol: 'SASL_SSL',
    ssl_cafile: authority,
    sasl_mechanism: 'SCRAM-SHA-256',
    sasl_plain_username: USER,
    sasl_plain_password: PASSWORD,
  })),
  kafkajs: logIn('PLAIN', ({ authority }) => ({
    ssl: { ca: readFileSync(authority, 'utf8') },
    sasl: { mechanism: 'plain', username: USER, password: PASSWORD },
  })),
  '@platformatic/kafka': logIn('SCRAM-SHA-512', ({ authority }) => ({
    tls: { ca: readFileSync(authority, 'utf8') },
    sasl: { mechanism: 'SCRAM-SHA-512', username: USER, password: PASSWORD },
  })),
  java: logIn('SCRAM-SHA-512', (node) => settingsOfJava('SCRAM-SHA-512', USER, PASSWORD, node)),
}
