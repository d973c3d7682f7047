/**
 * Tests the transactions of one client on three nodes. Its `copy` command must copy every record exactly once, although its coordinator is
 * killed, then the program itself, and finally a second instance fences it.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark } from '../../../client/index.ts'
import { shardOfId } from '../../../broker/transactions/transactional-ids.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { differenceOf } from './differences.ts'
import { Program } from './program.ts'

const RECORDS_PER_PHASE = 90
const KEYS = 20
const PAUSE_MS = 20

/** A program may fail during a failover or a rebalance, as applications do. More restarts than these mean that it cannot work. */
const RESTARTS_MAX = 8

const PHASE_TIMEOUT_MS = 90_000

export class TransactionDrive {
  readonly #tm: Tidemark
  readonly #nodes: readonly NodeProcess[]
  readonly #words: readonly string[]
  /** The transactional id, which is also the group id. */
  readonly #id: string
  readonly #input: string
  readonly #output: string
  readonly #written: string[] = []
  #program: Program
  #restartCount = 0

  private constructor(tm: Tidemark, nodes: readonly NodeProcess[], words: readonly string[], id: string) {
    this.#tm = tm
    this.#nodes = nodes
    this.#id = id
    this.#input = `${id}-input`
    this.#output = `${id}-output`
    this.#words = [...words, nodes.map(({ address }) => address).join(), 'copy', id, this.#input, this.#output]
    this.#program = new Program(this.#words)
  }

  /** Throws a description of the first failure. `words` is the command that starts the client's program. */
  static async run(tm: Tidemark, nodes: readonly NodeProcess[], words: readonly string[], id: string): Promise<void> {
    for (const topic of [`${id}-input`, `${id}-output`]) await tm.admin.createTopic(topic, { partitions: nodes.length })
    const drive = new TransactionDrive(tm, nodes, words, id)
    try {
      await drive.#phase('without faults', () => drive.#copy(async () => {}))
      if (drive.#restartCount > 0) throw new Error('the program failed although no node was killed')
      await drive.#phase('coordinator killed', () => drive.#copy(() => drive.#killCoordinator()))
      await drive.#phase('program killed', () => drive.#copy(async () => drive.#program.stop()))
      await drive.#phase('program fenced', () => drive.#fence())
      await drive.#verify()
    } finally {
      drive.#program.stop()
      await Promise.all(nodes.filter(({ isRunning }) => !isRunning).map((node) => node.start()))
    }
  }

  async #phase(name: string, run: () => Promise<void>): Promise<void> {
    const timeout = sleep(PHASE_TIMEOUT_MS, 'timeout', { ref: false })
    if ((await Promise.race([run(), timeout])) !== 'timeout') return
    // End the abandoned phase too: it fails as soon as it needs a restart.
    this.#restartCount = RESTARTS_MAX
    throw new Error(`${name}: not done after ${PHASE_TIMEOUT_MS / 1000} s: ${this.#program.errors.slice(-1000)}`)
  }

  /** Writes records, calls `disturb` while a transaction has some of them, and waits until the group has committed them all. */
  async #copy(disturb: () => Promise<void>): Promise<void> {
    const disturbed = this.#program.printed(this.#program.lines.length + 2).then(disturb)
    await Promise.all([this.#write(), disturbed])
    const committedCount = async (): Promise<number> =>
      (await this.#tm.admin.groups.offsets(this.#id)).reduce((sum, { offset }) => sum + Number(offset), 0)
    while ((await committedCount()) < this.#written.length) {
      if (this.#program.hasEnded) await this.#restart()
      await sleep(10 * PAUSE_MS)
    }
  }

  async #write(): Promise<void> {
    const producer = this.#tm.producer()
    for (let count = 0; count < RECORDS_PER_PHASE; count++) {
      const [key, value] = [`key-${count % KEYS}`, String(this.#written.length)]
      this.#written.push(`${key}\t${value}`)
      await Promise.all([producer.send(this.#input, { key, value }), sleep(PAUSE_MS)])
    }
  }

  async #restart(): Promise<void> {
    const failure = await this.#program.done().then(String, String)
    if (++this.#restartCount > RESTARTS_MAX) throw new Error(`the program keeps failing: ${failure}`)
    console.error(`${this.#id} is restarted: ${failure}`)
    this.#program = new Program(this.#words)
  }

  async #killCoordinator(): Promise<void> {
    const { partitions } = await this.#tm.admin.describeTopic(TRANSACTION_STATE_TOPIC)
    await this.#nodes[(partitions[shardOfId(this.#id, partitions.length)]?.leader ?? 0) - 1]?.stop('SIGKILL')
  }

  async #fence(): Promise<void> {
    const fenced = this.#program
    this.#program = new Program(this.#words)
    try {
      await this.#program.printed(1)
      await this.#copy(async () => {})
      const failure = await fenced.done().then(String, String)
      if (!/fenc|epoch/i.test(failure)) throw new Error(`expected the first instance to be fenced, saw ${failure}`)
    } finally {
      fenced.stop()
    }
  }

  async #verify(): Promise<void> {
    const records = await Array.fromAsync(this.#tm.consumer(this.#output, { start: 'earliest', end: 'now' }))
    const seen = records.map(({ key, value }) => `${String(key)}\t${String(value)}`)
    const difference = differenceOf({ expected: this.#written, seen, sequenceOf: (line) => line.split('\t')[0] ?? '', mayRepeat: false })
    if (difference !== undefined) throw new Error(difference)
  }
}
