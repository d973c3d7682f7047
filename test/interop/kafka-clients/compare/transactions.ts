/** Scenario for the transaction APIs: each request in each state of a transaction, in the classic protocol and in V2. */
import type { Draft, Message, Schema } from '../../../../broker/transport/kafka/schema.ts'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../../broker/transport/kafka/schemas/data.ts'
import { OFFSET_FETCH } from '../../../../broker/transport/kafka/schemas/groups.ts'
import { FIND_COORDINATOR } from '../../../../broker/transport/kafka/schemas/metadata.ts'
import {
  ADD_OFFSETS_TO_TXN,
  ADD_PARTITIONS_TO_TXN,
  DESCRIBE_TRANSACTIONS,
  END_TXN,
  TXN_OFFSET_COMMIT,
} from '../../../../broker/transport/kafka/schemas/transactions.ts'
import { BatchBuilder } from '../../../../protocol/records/batch-builder.ts'
import { type Side, until } from './side.ts'

/** The error codes of a coordinator that is not ready, or is still writing markers. */
const TEMPORARY = /"errorCode":(14|15|16|19|51)\b/

class Producer {
  readonly #side: Side
  /** The transactional id, which is also the topic and the group. */
  readonly #name: string
  readonly #isV2: boolean
  readonly #sequences = new Map<string, number>()
  #identity = { producerId: -1, producerEpoch: -1 }

  constructor(side: Side, name: string, isV2: boolean) {
    this.#side = side
    this.#name = name
    this.#isV2 = isV2
  }

  get #fields() {
    return { transactionalId: this.#name, ...this.#identity }
  }

  /** Records only the last attempt, because the number of retries depends on timing. */
  async ask<const S extends Schema>(schema: S, version: number, what: string, message: Draft<S['request']>, retry = TEMPORARY) {
    let response: Message<S['response']> | undefined
    await until(what, async () => {
      if (response !== undefined) this.#side.exchanges.pop()
      response = await this.#side.ask(schema, version, `${this.#isV2 ? 'V2' : 'classic'}: ${what}`, message)
      return !retry.test(JSON.stringify(response))
    })
    return response
  }

  async init(what: string, transactionTimeoutMs = 60_000): Promise<void> {
    this.#adopt(await this.ask(INIT_PRODUCER_ID, 5, what, { ...this.#fields, transactionTimeoutMs }))
  }

  async add(what: string, partitions = [0], version = 3): Promise<void> {
    await this.ask(ADD_PARTITIONS_TO_TXN, version, what, { ...this.#fields, topics: [{ name: this.#name, partitions }] })
  }

  async produce(what: string, index = 0, version = this.#isV2 ? 12 : 11): Promise<void> {
    const { producerId: id, producerEpoch: epoch } = this.#identity
    const baseSequence = this.#sequences.get(`${epoch} ${index}`) ?? 0
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from('v'), Date.now())
    const records = [Buffer.from(builder.buildSync('none', { id, epoch, baseSequence, isTransactional: true }))]
    const topicData = [{ name: this.#name, partitionData: [{ index, records }] }]
    const response = await this.ask(PRODUCE, version, what, { transactionalId: this.#name, acks: -1, timeoutMs: 10_000, topicData })
    if (response?.responses[0]?.partitionResponses[0]?.errorCode === 0) this.#sequences.set(`${epoch} ${index}`, baseSequence + 1)
  }

  async commitOffset(what: string, version = this.#isV2 ? 5 : 4, member = {}): Promise<void> {
    const topics = [{ name: this.#name, partitions: [{ partitionIndex: 0, committedOffset: 1 }] }]
    await this.ask(TXN_OFFSET_COMMIT, version, what, { ...this.#fields, groupId: this.#name, topics, ...member })
  }

  /** Writes a record and an offset. */
  async write(what: string): Promise<void> {
    if (!this.#isV2) await this.add(what)
    await this.produce(what)
    if (!this.#isV2) await this.ask(ADD_OFFSETS_TO_TXN, 4, what, { ...this.#fields, groupId: this.#name })
    await this.commitOffset(what)
  }

  async end(what: string, committed: boolean, { version = this.#isV2 ? 5 : 4, isAdopted = true } = {}): Promise<void> {
    const response = await this.ask(END_TXN, version, what, { ...this.#fields, committed })
    if (isAdopted) this.#adopt(response)
  }

  /** Waits until no transaction is ending, and records the producer's state and the group's offset. */
  async describe(what: string): Promise<void> {
    await this.ask(DESCRIBE_TRANSACTIONS, 0, what, { transactionalIds: [this.#name] }, /Prepare|"errorCode":1[456]\b/)
    const topics = [{ name: this.#name, partitionIndexes: [0] }]
    await this.ask(OFFSET_FETCH, 7, what, { groupId: this.#name, topics, requireStable: true })
  }

  #adopt(response: { producerId: number; producerEpoch: number } | undefined): void {
    if (response !== undefined && response.producerId >= 0)
      this.#identity = { producerId: response.producerId, producerEpoch: response.producerEpoch }
  }
}

export async function transactions(side: Side): Promise<void> {
  for (const isV2 of [false, true]) {
    const name = isV2 ? 'transactions-two' : 'transactions-classic'
    await side.createTopic(name, 2)
    const producer = new Producer(side, name, isV2)
    for (const keyType of [0, 1]) await producer.ask(FIND_COORDINATOR, 4, 'the coordinator', { keyType, coordinatorKeys: [name] })
    await producer.describe('an unknown id')
    await producer.init('too long a timeout', 2 ** 30)
    await producer.init('a new id')
    await producer.describe('a new id')
    await producer.end('a commit without a transaction', true)
    await producer.end('an abort without a transaction', false)
    await producer.add('a partition that does not exist', [0, 2])
    await producer.write('the first transaction')
    await producer.describe('an open transaction')
    for (const version of [10, 11]) await producer.produce('a partition that was not added', 1, version)
    await producer.commitOffset('an unknown member', undefined, { memberId: 'gone', generationId: 1 })
    await producer.end('a commit', true, { isAdopted: false })
    await producer.end('an abort after the commit', false, { isAdopted: false })
    await producer.end('a repeated commit', true)
    await producer.describe('a committed transaction')
    for (const version of [3, 4]) await producer.commitOffset('a group that was not added', version)
    await producer.write('the second transaction')
    await producer.end('an abort', false)
    await producer.describe('an aborted transaction')
    await producer.init('a new epoch')
    await producer.write('the third transaction')
    await new Producer(side, name, isV2).init('a successor')
    await producer.describe('a fenced transaction')
    await sendFenced(producer)
  }
}

async function sendFenced(producer: Producer): Promise<void> {
  const what = 'a fenced producer'
  for (const version of [1, 2]) await producer.add(what, [0], version)
  for (const partition of [0, 1]) await producer.produce(what, partition)
  await producer.commitOffset(what)
  for (const version of [1, 4, 5]) for (const committed of [true, false]) await producer.end(what, committed, { version })
  await producer.init(what)
}
