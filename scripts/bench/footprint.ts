/** The cost of an idle node: start-up time, memory, and the overhead of parked consumers and many partitions. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import net from 'node:net'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import { connect } from '../../client/index.ts'
import { nodeClock } from '../../runtime/node.ts'
import { freePort, NodeProcess } from '../../test/support/node-process.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { heapOfEach } from './heap.ts'
import { park, parkMany } from './parked.ts'
import {
  buildPackage,
  type Case,
  cpuPercent,
  differenceResult,
  inDirectory,
  measured,
  median,
  medianOf,
  residentMib,
  type Result,
  settled,
  timed,
  withinBudget,
  withNode,
} from './harness.ts'

const root = dirname(dirname(dirname(fileURLToPath(import.meta.url))))
const RUNS = 7

/** Time from process start to the first acknowledged record in an existing topic, for a clone and for the built package. */
export const startUp: Case = {
  name: 'start-up',
  run: () =>
    inDirectory(async (directory) => {
      buildPackage()
      const dataDir = join(directory, 'data')
      const first = await NodeProcess.start(dataDir)
      const tm = await connect(first.address)
      await tm.admin.createTopic('t')
      await tm.close()
      await first.stop()
      const programs = { clone: 'cli/tidemark.mjs', package: 'dist/cli/tidemark.mjs' }
      // Start each program once without measuring, to fill the compile cache.
      for (const program of Object.values(programs)) await startOnce(program, dataDir)
      const baseline = await medianOf(RUNS, () => timed(async () => execFileSync(process.execPath, ['-e', '0'])))
      const results: Result[] = []
      for (const [name, program] of Object.entries(programs)) {
        results.push(
          differenceResult({
            name: `process start → first acknowledged record, ${name}`,
            ...(await measured(RUNS, () => startOnce(program, dataDir))),
            baseline,
            unit: 'ms',
            against: 'node -e 0',
            budget: '≤ 150 ms above',
            atMost: 150,
          }),
        )
      }
      return results
    }),
}

async function startOnce(program: string, dataDir: string): Promise<number> {
  const port = await freePort()
  let child: ReturnType<typeof spawn> | undefined
  const elapsedMs = await timed(async () => {
    child = spawn(
      process.execPath,
      [join(root, program), 'serve', '--listen', `127.0.0.1:${port}`, '--data-dir', dataDir, '--log-level', 'warn'],
      { stdio: 'inherit' },
    )
    await firstAcknowledgement(port)
  })
  child?.kill('SIGTERM')
  if (child !== undefined) await once(child, 'exit')
  return elapsedMs
}

/** Waits for the port, then retries a record until it is acknowledged. Uses one connection, to avoid slowing down the starting node. */
async function firstAcknowledgement(port: number): Promise<void> {
  while (!(await isListening(port))) await new Promise((resolve) => setTimeout(resolve, 2))
  const connection = createGrpcTransport(nodeClock)
  const builder = new BatchBuilder()
  builder.append(null, Buffer.from('x'), 1)
  const batch = builder.buildSync()
  const offer = (): Promise<boolean> =>
    new Promise((resolve) => {
      const stream = connection.connection(`127.0.0.1:${port}`).openProduce({
        message: ({ partitions }) => resolve(partitions[0]?.error === undefined),
        closed: () => resolve(false),
      })
      stream.send({
        correlationId: 1,
        acks: 0,
        timeoutMs: 0,
        partitions: [{ topic: 't', topicId: Buffer.alloc(0), partition: 0, leaderEpochPlusOne: 0, batch }],
      })
    })
  while (!(await offer())) await new Promise((resolve) => setTimeout(resolve, 4))
  connection.close()
}

function isListening(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = net.connect(port, '127.0.0.1')
    socket.once('connect', () => resolve(true))
    socket.once('error', () => resolve(false))
    socket.once('connect', () => socket.destroy())
  })
}

/** Number of samples for measurements that take seconds to settle. */
const SAMPLE_COUNT = 5

export const idleMemory: Case = {
  name: 'idle memory',
  run: async () => {
    buildPackage()
    const results: Result[] = []
    for (const [name, sources] of Object.entries({ '': root, ', package': join(root, 'dist') })) {
      const samples: (readonly [number, number])[] = []
      for (let sample = 0; sample < SAMPLE_COUNT; sample++) samples.push(await idleMib(sources))
      results.push(
        differenceOfSamples(samples, {
          name: `resident memory, idle${name}`,
          unit: 'MiB',
          against: 'node with grpc-js loaded',
          budget: '≤ 30 MiB above, < 90',
          atMost: Math.min(30, 90 - median(samples.map(([, bare]) => bare))),
        }),
      )
    }
    return results
  },
}

/** Resident memory of a node with one record, and of a bare Node.js process with grpc-js loaded. */
function idleMib(sources: string): Promise<readonly [number, number]> {
  return withNode(async (tm, node) => {
    await node.stop()
    node.sources = sources
    await node.start()
    await tm.admin.createTopic('t')
    await tm.producer().send('t', { value: 'x' })
    const bare = spawn(process.execPath, [
      '--input-type=module',
      '-e',
      `await import(${JSON.stringify(join(root, 'node_modules/@grpc/grpc-js/build/src/index.js'))}); setInterval(() => {}, 1e6); console.log('up')`,
    ])
    await once(bare.stdout, 'data')
    await settled()
    const mib = [residentMib(node.pid), residentMib(bare.pid as number)] as const
    bare.kill()
    return mib
  })
}

/** Builds a result from pairs of samples, each with tidemark's measurement first and the baseline second. */
function differenceOfSamples(
  samples: readonly (readonly number[])[],
  parts: Omit<Parameters<typeof differenceResult>[0], 'ours' | 'baseline' | 'range'>,
): Result {
  const [ours, baselines] = [0, 1].map((at) => samples.map((sample) => sample[at] as number)) as [number[], number[]]
  return differenceResult({ ...parts, ours: median(ours), range: [Math.min(...ours), Math.max(...ours)], baseline: median(baselines) })
}

export const idleCpu: Case = {
  name: 'idle CPU',
  run: () =>
    withNode(async (tm, node) => {
      await tm.admin.createTopic('t')
      await tm.producer().send('t', { value: 'x' })
      await settled()
      const bare = spawn(process.execPath, ['-e', 'setInterval(() => {}, 100)'])
      const samples: number[][] = []
      for (let sample = 0; sample < SAMPLE_COUNT; sample++) samples.push(await cpuPercent(node.pid, bare.pid as number))
      bare.kill()
      return [
        differenceOfSamples(samples, { name: 'CPU of an idle node', unit: '% of a core', against: 'bare node with a timer of 100 ms' }),
      ]
    }),
}

const PARKED = 1000

export const parkedConsumers: Case = {
  name: 'parked consumers',
  run: () =>
    withNode(async (tm, node) => {
      await tm.admin.createTopic('t')
      await settled()
      const memoryBefore = residentMib(node.pid)
      let grownMib: number | undefined
      const samples: number[][] = []
      for (let sample = 0; sample < SAMPLE_COUNT; sample++) {
        const [without] = await cpuPercent(node.pid)
        const release = park(node.address, 't', PARKED, 1)
        await settled()
        grownMib ??= residentMib(node.pid) - memoryBefore
        const [beside] = await cpuPercent(node.pid)
        release()
        await settled()
        samples.push([beside as number, without as number])
      }
      return [
        differenceOfSamples(samples, {
          name: `CPU with ${PARKED} parked consumers, each a stream of its own`,
          unit: '% of a core',
          against: 'the same node without them',
          budget: 'no measurable difference (≤ 0.2)',
          atMost: 0.2,
          note: `${(((grownMib as number) * 1024) / PARKED).toFixed(1)} KiB resident each, stream included`,
        }),
      ]
    }),
}

const MANY = 10_000

export const manyPartitions: Case = {
  name: 'many partitions',
  run: () =>
    inDirectory(async (directory) => {
      const node = await NodeProcess.start(join(directory, 'data'), ['--log-level', 'warn'])
      const tm = await connect(node.address, { requestTimeout: '5m' })
      await tm.admin.createTopic('many', { partitions: MANY })
      await tm.close()
      await node.stop()
      const seconds = await measured(SAMPLE_COUNT, async () => {
        const readyMs = await timed(() => node.start())
        await node.stop()
        return readyMs / 1000
      })
      const partition = await measured(SAMPLE_COUNT, () => heapOfEach(MANY, (one) => one.admin.createTopic('many', { partitions: MANY })))
      return [
        withinBudget({ name: `clean restart with ${MANY.toLocaleString('en')} partitions`, ...seconds, baseline: 5, unit: 's' }),
        withinBudget({ name: 'heap of an idle partition', ...partition, baseline: 8, unit: 'KiB' }),
      ]
    }),
}

export const parkedFetches: Case = {
  name: 'parked fetches',
  run: async () => {
    const kib = await measured(SAMPLE_COUNT, () => heapOfEach(MANY, (tm, node) => parkMany(tm, node, MANY)))
    return [withinBudget({ name: 'heap of a parked fetch, 1,000 to a stream', ...kib, baseline: 2, unit: 'KiB' })]
  },
}
