/** TLS, SCRAM and authorization for the clusters of both systems, with the same certificate authority and superuser. */
import { join } from 'node:path'
import { ADMIN, authSettings, caFileIn, certificate, tlsSettings, writeSecret } from '../../../test/support/secured-cluster.ts'
import type { KafkaClusterOptions } from './kafka.ts'
import type { ClusterOptions } from './peer.ts'

const MECHANISM = 'SCRAM-SHA-512'

export interface ClusterSecurity {
  readonly tidemark: ClusterOptions
  readonly kafka: KafkaClusterOptions
  /** The properties of the Java client. */
  readonly client: string
}

/** Writes the certificates and secrets into `directory`. Replication is encrypted and authenticated in both systems. */
export function prepareSecurity(directory: string): ClusterSecurity {
  const { user, password } = ADMIN
  const { key, cert } = certificate()
  const variables = { ...authSettings(directory), ...tlsSettings(directory, 'required') }
  const login = `org.apache.kafka.common.security.scram.ScramLoginModule required username="${user}" password="${password}";`
  const trust = ['ssl.truststore.type=PEM', `ssl.truststore.location=${caFileIn(directory)}`]
  const settings = [
    // The listener for clients and replication keeps the name PLAINTEXT. The controllers use TLS without authentication.
    'listener.security.protocol.map=PLAINTEXT:SASL_SSL,CONTROLLER:SSL',
    'inter.broker.listener.name=PLAINTEXT',
    'ssl.keystore.type=PEM',
    `ssl.keystore.location=${writeSecret(join(directory, 'kafka.keystore'), key + cert)}`,
    ...trust,
    `sasl.enabled.mechanisms=${MECHANISM}`,
    `sasl.mechanism.inter.broker.protocol=${MECHANISM}`,
    `listener.name.plaintext.${MECHANISM.toLowerCase()}.sasl.jaas.config=${login}`,
    'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer',
    `super.users=User:ANONYMOUS;User:${user}`,
  ]
  return {
    tidemark: { environment: Object.entries(variables).map(([name, value]) => `${name}=${value}`) },
    kafka: { settings, formatArguments: ['--add-scram', `${MECHANISM}=[name=${user},password=${password}]`] },
    client: ['security.protocol=SASL_SSL', ...trust, `sasl.mechanism=${MECHANISM}`, `sasl.jaas.config=${login}`].join('\n'),
  }
}
