/** The Kafka client of a mirror: broker discovery, its connections, and the requests that any broker can serve. */
import type { Acl } from '../../../../controller/metadata/access.ts'
import { formatAddress, splitAddress } from '../../../../protocol/naming/addresses.ts'
import { waitAtMost } from '../../../../protocol/retry.ts'
import { LONG_MAX } from '../../../../protocol/settings/java-values.ts'
import { chunksOf } from '../../../../runtime/turns.ts'
import {
  type Source,
  type SourceBroker,
  type SourceCluster,
  type SourceOptions,
  type SourceSettings,
  type SourceTopic,
  sourceError,
} from '../../../mirrors/source.ts'
import { ANY, nameOfCode, OPERATIONS, RESOURCE_TYPES } from '../access-numbers.ts'
import { type Message, NO_ID } from '../schema.ts'
import { DESCRIBE_ACLS, DESCRIBE_USER_SCRAM_CREDENTIALS } from '../schemas/access.ts'
import { DESCRIBE_CONFIGS } from '../schemas/admin.ts'
import { METADATA } from '../schemas/metadata.ts'
import { DESCRIBE_CLIENT_QUOTAS } from '../schemas/quotas.ts'
import { fromKafkaValue } from '../topic-configs.ts'
import { authenticate } from './authenticate.ts'
import { type Address, checkCode, type DialSource, errorNameOf, SourceConnection } from './connection.ts'
import { tcpDial } from './dial.ts'
import { KafkaBroker } from './kafka-broker.ts'

const PREFIXED = 4
const ALLOW = 3
const TOPICS_PER_REQUEST = 200
const BROKERS_MAX = 1000

/** The metadata is then read from the next broker, because one that is isolated from its controller returns stale metadata. */
const DESCRIPTIONS_PER_BROKER = 30

/** How long an unresponsive address delays the attempt on the next one. */
const NEXT_ADDRESS_MS = 2000

/** The values with which Redpanda turns a setting off, which Kafka does not accept, and their equivalents in Kafka. */
const REDPANDA_VALUES: ReadonlyMap<string, string> = new Map([
  ['delete.retention.ms=-1', LONG_MAX],
  ['segment.ms=-1', LONG_MAX],
  ['min.cleanable.dirty.ratio=-1', '0'],
  ['cleanup.policy=none', ''],
])

/** Tests can replace the network with `dial`. */
export function kafkaSource(options: SourceOptions, dial: DialSource = tcpDial(options.source)): Source {
  return new KafkaSource(options, dial)
}

class KafkaSource implements Source {
  readonly #options: SourceOptions
  readonly #dial: DialSource
  readonly #connections = new Set<SourceConnection>()
  readonly #shared = new Map<number | 'any', Promise<SourceConnection>>()
  #addresses = new Map<number, Address>()
  #descriptions = 0
  /** The address that the last connection to any broker used. */
  #lastAddress = ''
  #isClosed = false

  constructor(options: SourceOptions, dial: DialSource) {
    this.#options = options
    this.#dial = dial
  }

  async describe(): Promise<SourceCluster> {
    if (++this.#descriptions > DESCRIPTIONS_PER_BROKER) {
      const current = await this.#share('any')
      if (current.isIdle) {
        current.close()
        this.#descriptions = 0
      }
    }
    const request = { topics: null, allowAutoTopicCreation: false }
    const { clusterId, brokers, topics } = await (await this.#share('any')).call(METADATA, [7, 12], request)
    if (brokers.length === 0 || brokers.length > BROKERS_MAX) throw sourceError(`the source lists ${brokers.length} brokers`)
    this.#addresses = new Map(brokers.map((broker) => [broker.nodeId, broker]))
    const described = topics.filter(({ isInternal, partitions }) => !isInternal && partitions.length > 0).map(topicOf)
    return {
      clusterId: clusterId ?? '',
      brokers: [...this.#addresses.keys()],
      topics: new Map(described.map((topic) => [topic.name, topic])),
    }
  }

  async connect(brokerId: number): Promise<SourceBroker> {
    return new KafkaBroker(await this.#openFirst(brokerId, () => {}))
  }

  async broker(brokerId: number): Promise<SourceBroker> {
    return new KafkaBroker(await this.#share(brokerId))
  }

  async settings(topics: readonly string[]): Promise<Map<string, SourceSettings>> {
    const settings = new Map<string, SourceSettings>()
    for (const names of chunksOf(topics, TOPICS_PER_REQUEST)) {
      const resources = names.map((resourceName) => ({ resourceType: RESOURCE_TYPES.topic, resourceName }))
      const { results } = await (await this.#share('any')).call(DESCRIBE_CONFIGS, [1, 4], { resources })
      for (const { resourceName, errorCode, configs } of results) {
        const values = Object.fromEntries(
          configs.flatMap(({ name, value }) =>
            value === null ? [] : [[name, fromKafkaValue(name, REDPANDA_VALUES.get(`${name}=${value}`) ?? value)]],
          ),
        )
        settings.set(resourceName, { values, error: errorNameOf(errorCode) })
      }
    }
    return settings
  }

  async acls(): Promise<Acl[]> {
    const filter = { resourceTypeFilter: ANY, patternTypeFilter: ANY, operation: ANY, permissionType: ANY }
    const { errorCode, resources } = await (await this.#share('any')).call(DESCRIBE_ACLS, [1, 3], filter)
    checkCode(errorCode, 'read the ACLs, which needs an authorizer and describe on the cluster')
    return resources.flatMap(({ resourceType, resourceName, patternType, acls }) =>
      acls.map(({ principal, host, operation, permissionType }) => ({
        principal,
        host,
        operation: nameOfCode(OPERATIONS, operation),
        resourceType: nameOfCode(RESOURCE_TYPES, resourceType),
        resourceName,
        prefixed: patternType === PREFIXED,
        denied: permissionType !== ALLOW,
      })),
    )
  }

  async quotas(): ReturnType<Source['quotas']> {
    const { errorCode, entries } = await (await this.#share('any')).call(DESCRIBE_CLIENT_QUOTAS, [0, 1], { components: [], strict: false })
    checkCode(errorCode, 'read the quotas, which needs describe-configs on the cluster')
    return (entries ?? []).map(({ entity, values }) => {
      const names = new Map(entity.map(({ entityType, entityName }) => [entityType, entityName ?? '']))
      return {
        user: names.get('user'),
        clientId: names.get('client-id'),
        limits: Object.fromEntries(values.map(({ key, value }) => [key, value])),
      }
    })
  }

  async users(): Promise<string[]> {
    const { errorCode, results } = await (await this.#share('any')).call(DESCRIBE_USER_SCRAM_CREDENTIALS, [0, 0], {})
    checkCode(errorCode, 'list the users')
    return results.map(({ user }) => user)
  }

  close(): void {
    this.#isClosed = true
    for (const connection of this.#connections) connection.close()
  }

  #share(brokerId: number | 'any'): Promise<SourceConnection> {
    let shared = this.#shared.get(brokerId)
    if (shared === undefined) {
      const forget = (): void => void this.#shared.delete(brokerId)
      shared = this.#openFirst(brokerId, forget)
      shared.catch(forget)
      this.#shared.set(brokerId, shared)
    }
    return shared
  }

  /** The bootstrap addresses and those of the brokers, starting after the one that was used last. */
  #rotatedAddresses(): Address[] {
    const all = [...this.#options.source.brokers.flatMap((text) => splitAddress(text) ?? []), ...this.#addresses.values()]
    const byName = new Map(all.map((address) => [formatAddress(address.host, address.port), address]))
    const [addresses, next] = [[...byName.values()], [...byName.keys()].indexOf(this.#lastAddress) + 1]
    return [...addresses.slice(next), ...addresses.slice(0, next)]
  }

  /** Tries the addresses in order, and returns the first connection that opens. Throws the first error if all fail. */
  async #openFirst(brokerId: number | 'any', onClose: () => void): Promise<SourceConnection> {
    const attempts: Promise<SourceConnection>[] = []
    let winner: SourceConnection | undefined
    const attempt = async (address: Address): Promise<SourceConnection> => {
      const connection = await this.#open(address, (closed) => (closed === winner ? onClose() : undefined))
      winner ??= connection
      if (winner !== connection) connection.close()
      else if (brokerId === 'any') this.#lastAddress = connection.name
      return winner
    }
    for (const address of brokerId === 'any' ? this.#rotatedAddresses() : [this.#addresses.get(brokerId)]) {
      if (address === undefined || winner !== undefined || this.#isClosed) break
      attempts.push(attempt(address))
      await waitAtMost(this.#options.runtime.timers, NEXT_ADDRESS_MS, Promise.race([attempts.at(-1), Promise.any(attempts)])).catch(
        () => {},
      )
    }
    return Promise.any(attempts).catch(() => attempts[0] ?? Promise.reject(sourceError(`source broker ${brokerId} is not available`)))
  }

  async #open(address: Address, onClose: (connection: SourceConnection) => void): Promise<SourceConnection> {
    const { runtime, source, clusterId: expected } = this.#options
    if (address.host === '' || address.port < 1 || address.port > 65_535) throw sourceError('the source advertises an invalid address')
    const connection = new SourceConnection(address, this.#dial, runtime.timers, () => {
      this.#connections.delete(connection)
      onClose(connection)
    })
    this.#connections.add(connection)
    try {
      await connection.negotiate()
      await connection.startSession((channel) => authenticate(channel, source, runtime.random))
      const clusterId = (await connection.call(METADATA, [7, 12], { topics: [], allowAutoTopicCreation: false })).clusterId ?? ''
      if (expected !== undefined && clusterId !== expected)
        throw sourceError(
          `${connection.name} belongs to cluster ${clusterId}, but the source of the mirror is cluster ${expected}; ` +
            'correct the address with --from or, if the source is lost, promote the mirror with --force',
        )
      if (!this.#connections.has(connection)) throw sourceError(`the connection to the source broker ${connection.name} was closed`)
      return connection
    } catch (error) {
      connection.close()
      throw error
    }
  }
}

function topicOf(described: Message<typeof METADATA.response>['topics'][number]): SourceTopic {
  const [topic, topicId] = [described.name ?? '', described.topicId === NO_ID ? '' : described.topicId]
  const byIndex = new Map(described.partitions.map((one) => [one.partitionIndex, one]))
  const partitions = described.partitions.map((_, partition) => {
    const { leaderId = -1, leaderEpoch = -1 } = byIndex.get(partition) ?? {}
    return { topic, topicId, partition, leader: leaderId, epoch: leaderEpoch }
  })
  return { name: topic, topicId, partitions }
}
