/** Comparison scenarios for the discovery APIs, and for malformed frames. */
import { type Draft, NO_ID, type Schema } from '../../../../broker/transport/kafka/schema.ts'
import { FETCH, PRODUCE } from '../../../../broker/transport/kafka/schemas/data.ts'
import { LIST_GROUPS } from '../../../../broker/transport/kafka/schemas/groups.ts'
import { API_VERSIONS, DESCRIBE_CLUSTER, FIND_COORDINATOR, METADATA } from '../../../../broker/transport/kafka/schemas/metadata.ts'
import { requestFrame } from '../../../support/raw-kafka-client.ts'
import { type Side, until, versionsOf } from './side.ts'

const ANY_ID = 'abcdefghijklmnopqrstuw'

export async function metadata(side: Side): Promise<void> {
  await side.createTopic('known', 2)
  for (const version of versionsOf(METADATA)) {
    type Asked = Draft<typeof METADATA.request>
    const ask = (what: string, names: readonly (string | null)[], more: Partial<Asked> = {}) => {
      const topics = names.map((name) => ({ name, topicId: name === null ? (side.topicIds.get('known') ?? NO_ID) : NO_ID }))
      return side.ask(METADATA, version, what, { topics, allowAutoTopicCreation: false, ...more })
    }
    await ask('one topic', ['known'])
    await ask('a topic twice', ['known', 'known'])
    await ask('rights', ['known'], { includeTopicAuthorizedOperations: true, includeClusterAuthorizedOperations: true })
    // Older versions cannot disable automatic topic creation.
    if (version >= 4) {
      await ask('an unknown topic', ['unknown'])
      await ask('bad names', ['', 'a/b', '..', 'x'.repeat(250)])
    }
    // Skip version 0, in which an empty list requests all topics: Kafka and tidemark have different internal topics.
    if (version > 0) await ask('no topic', [])
    if (version < 12) continue
    await ask('a topic by its id', [null])
    await ask('an unknown id', [], { topics: [{ name: null, topicId: ANY_ID }] })
    await ask('neither name nor id', [], { topics: [{ name: null, topicId: NO_ID }] })
    await ask('a name and an id', [], { topics: [{ name: 'known', topicId: ANY_ID }] })
  }
  for (const version of versionsOf(METADATA)) {
    const topics = [{ name: `made-${version}`, topicId: NO_ID }]
    await side.ask(METADATA, version, 'a topic to be made', { topics })
    await side.untilLed(`made-${version}`, 1)
    await side.ask(METADATA, version, 'a bad name to be made', { topics: [{ name: 'a/b', topicId: NO_ID }] })
  }
}

export async function coordinators(side: Side): Promise<void> {
  // Kafka creates the internal topic of each coordinator on the first lookup.
  for (const keyType of [0, 1, 2])
    await until(`there is a coordinator of kind ${keyType}`, async () => {
      const client = await side.connection()
      const { coordinators: found } = await client.ask(FIND_COORDINATOR, 4, { keyType, coordinatorKeys: ['g'] })
      return found[0]?.errorCode !== 15
    })
  for (const version of versionsOf(FIND_COORDINATOR)) {
    const ask = (what: string, keys: readonly string[], keyType = 0) =>
      side.ask(FIND_COORDINATOR, version, what, { key: keys[0] ?? '', keyType, coordinatorKeys: keys })
    await ask('a group', ['g'])
    await ask('a group without a name', [''])
    await ask('several groups', ['g', 'h', 'g'])
    await ask('no group', [])
    await ask('a transaction', ['x'], 1)
    await ask('a share group', ['s'], 2)
    await ask('an unknown kind', ['s'], 9)
  }
}

export async function cluster(side: Side): Promise<void> {
  for (const version of versionsOf(API_VERSIONS)) {
    const ask = (what: string, clientSoftwareName: string, clientSoftwareVersion: string) =>
      side.ask(API_VERSIONS, version, what, { clientSoftwareName, clientSoftwareVersion })
    await ask('what is served', 'compare', '1.0')
    await ask('a client without a name', '', '')
    await ask('a client with a bad name', 'a b', '1')
    await ask('a client with a bad version', 'a', '-')
  }
  for (const version of versionsOf(DESCRIBE_CLUSTER)) {
    for (const includeClusterAuthorizedOperations of [false, true])
      await side.ask(DESCRIBE_CLUSTER, version, `rights ${includeClusterAuthorizedOperations}`, { includeClusterAuthorizedOperations })
    for (const endpointType of [2, 9])
      await side.ask(DESCRIBE_CLUSTER, version, `endpoint type ${endpointType}`, {
        includeClusterAuthorizedOperations: false,
        endpointType,
      })
  }
}

/** An API key that neither server supports. */
const UNKNOWN: Schema = { key: 999, flexible: 0, request: {}, response: {} }

export async function frames(side: Side): Promise<void> {
  await side.createTopic('known', 2)
  const nobody = { clientSoftwareName: 'a', clientSoftwareVersion: '1' }
  const versions = requestFrame(API_VERSIONS, 3, 7, nobody)
  const groups = (version: number): Buffer => requestFrame(LIST_GROUPS, version, 7, { statesFilter: [], typesFilter: [] })
  const topics = requestFrame(METADATA, 1, 7, { topics: [{ name: 'known', topicId: NO_ID }] })
  const tell = (what: string, frame: Buffer, schema: Schema = METADATA) => side.tell(schema, 0, what, frame)
  await tell('an unknown API', requestFrame(UNKNOWN, 0, 7, {}), UNKNOWN)
  await tell('a version that is too new', groups(90), LIST_GROUPS)
  await tell('a negative version', groups(-1), LIST_GROUPS)
  await tell('a version of Produce that is only listed', requestFrame(PRODUCE, 1, 7, { acks: 1, timeoutMs: 1, topicData: [] }), PRODUCE)
  await tell('a version of Fetch that is too old', requestFrame(FETCH, 3, 7, NOTHING), FETCH)
  await tell('bytes behind the request', sized(Buffer.concat([topics.subarray(4), Buffer.alloc(3)])))
  await tell('a request that ends too early', sized(topics.subarray(4, -2)))
  await tell('an array of more elements than there are bytes', sized(patched(topics, topics.length - 11, 1_000_000).subarray(4)))
  await tell('a negative length of an array', sized(patched(topics, topics.length - 11, -5).subarray(4)))
  await tell('a length of 0', Buffer.alloc(4))
  await tell('a negative length', Buffer.from('ffffffff', 'hex'))
  await tell('a header that ends too early', sized(topics.subarray(4, 10)))
  await tell('an unknown tagged field', sized(Buffer.concat([versions.subarray(4, -1), Buffer.from('01630101', 'hex')])), API_VERSIONS)
  await tell(
    'a tagged field that is longer than the request',
    sized(Buffer.concat([versions.subarray(4, -1), Buffer.from('01637f01', 'hex')])),
    API_VERSIONS,
  )
}

const NOTHING = { maxWaitMs: 0, minBytes: 0, maxBytes: 1, isolationLevel: 0, sessionId: 0, topics: [], forgottenTopicsData: [], rackId: '' }

function sized(body: Buffer): Buffer {
  const size = Buffer.alloc(4)
  size.writeInt32BE(body.length)
  return Buffer.concat([size, body])
}

function patched(frame: Buffer, at: number, value: number): Buffer {
  const copy = Buffer.from(frame)
  copy.writeInt32BE(value, at)
  return copy
}
