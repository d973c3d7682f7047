/** The overhead of `serve --cores` in the built package: four nodes against one. It measures cost, not throughput. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type Producer, type Tidemark } from '../../client/index.ts'
import { nodeCountFor } from '../../controller/metadata/machines.ts'
import { MachineProcess } from '../../test/support/machine-process.ts'
import { reservePorts } from '../../test/support/ports.ts'
import {
  buildPackage,
  type Case,
  cpuPercent,
  inDirectory,
  MIB,
  measured,
  median,
  type Result,
  ratioResult,
  settled,
  withCost,
  withinBudget,
} from './harness.ts'
import { valuesOf } from './workload.ts'

const FOUR_NODES = 7
const PARTITIONS = 4
const RUNS = 5
const RECORDS = { bytes: 1024, count: (512 * MIB) / 1024 }

export const cores: Case = {
  name: 'cores',
  run: async () => {
    buildPackage()
    return withMachine(FOUR_NODES, async (four) => [...(await idleCost(four)), ...(await withMachine(1, (one) => produceCost(four, one)))])
  },
}

interface Running {
  readonly tm: Tidemark
  readonly machine: MachineProcess
}

function withMachine<T>(coreCount: number, work: (running: Running) => Promise<T>): Promise<T> {
  return inDirectory(async (directory) => {
    const flags = ['--cores', `${coreCount}`, '--log-level', 'warn']
    const machine = new MachineProcess(await reservePorts(nodeCountFor(coreCount)), directory, flags)
    machine.sources = join(import.meta.dirname, '../../dist')
    try {
      await machine.start()
      while (!(await fetch(`http://${machine.address}/healthz`)).ok) await settled()
      await using tm = await connect(machine.address)
      return await work({ tm, machine })
    } finally {
      await machine.stop()
    }
  })
}

/** The cost of the most expensive additional node, when each node has one partition with one record. */
async function idleCost({ tm, machine }: Running): Promise<Result[]> {
  await tm.admin.createTopic('idle', { partitions: PARTITIONS })
  await using producer = tm.producer()
  for (let partition = 0; partition < PARTITIONS; partition++) await producer.send('idle', { partition, value: 'x' })
  await settled()
  const [first = -1, ...additional] = machine.nodePids
  const cpu = await measured(RUNS, async () => Math.max(...(await cpuPercent(...additional))))
  const [supervisorCpu = 0, firstCpu = 0] = await cpuPercent(machine.pid, first)
  const memory = Math.max(...additional.map(privateMib))
  return [
    {
      ...withinBudget({ name: 'CPU of an additional idle node', ...cpu, baseline: 0.5, unit: '% of a core' }),
      figures: { 'supervisor %': supervisorCpu, 'first node %': firstCpu },
    },
    {
      ...withinBudget({ name: 'private memory of an additional idle node', ours: memory, baseline: 40, unit: 'MiB' }),
      figures: { 'supervisor MiB': privateMib(machine.pid), 'first node MiB': privateMib(first) },
    },
  ]
}

/** The resident memory that a process shares with no other. */
function privateMib(pid: number): number {
  const lines = readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8').matchAll(/^Private_\w+:\s+(\d+)/gm)
  return lines.reduce((sum, [, kib]) => sum + Number(kib), 0) / 1024
}

/**
 * One producer sends the batches of all partitions to a single node in one request, so four nodes get four times as many requests. With a
 * producer per partition, the requests are equal too.
 */
async function produceCost(four: Running, one: Running): Promise<Result[]> {
  // Each process compiles its own code, so the warm-up needs many batches for every node.
  for (const running of [four, one]) await secondsPerGb(running, 'warm-up', 1, '8KiB')
  const name = 'CPU time of four nodes, fsync, 1 KiB records, 256 KiB batches'
  const common = { unit: 'CPU-s/GB', against: 'one node' }
  return [
    ratioResult({ ...common, name, ...(await compare(four, one, 1)), budget: '≤ 1.2 ×', atMost: 1.2 }),
    ratioResult({ ...common, name: `${name}, equal requests`, ...(await compare(four, one, PARTITIONS)) }),
  ]
}

/** Alternates between the two, so that other load affects both alike. The first run of each is discarded. */
async function compare(four: Running, one: Running, producerCount: number): Promise<Pick<Result, 'ours' | 'range' | 'baseline'>> {
  const runs: (readonly [number, number])[] = []
  for (let run = 0; run <= RUNS; run++) {
    const topic = `run-${producerCount}-${run}`
    runs.push([await secondsPerGb(four, topic, producerCount), await secondsPerGb(one, topic, producerCount)])
  }
  const ours = runs.slice(1).map(([seconds]) => seconds)
  const baseline = median(runs.slice(1).map(([, seconds]) => seconds))
  return { ours: median(ours), range: [Math.min(...ours), Math.max(...ours)], baseline }
}

async function secondsPerGb(
  { tm, machine }: Running,
  topic: string,
  producerCount: number,
  batchBytes: `${number}KiB` = '256KiB',
): Promise<number> {
  await tm.admin.createTopic(topic, { partitions: PARTITIONS })
  const values = valuesOf(RECORDS.bytes)
  // The long linger time makes every batch full, however fast the nodes respond.
  const options = { batchBytes, linger: '10s', compression: 'none', bufferBytes: (32 * MIB) / producerCount } as const
  const producers = Array.from({ length: producerCount }, () => tm.producer(options))
  for (const producer of producers) await producer.ready({ topic })
  const { figures } = await withCost([machine.pid, ...machine.nodePids], RECORDS, async () => {
    for (let sent = 0; sent < RECORDS.count; sent++) {
      const producer = producers[sent % producerCount] as Producer
      const record = { partition: sent % PARTITIONS, value: values[sent % values.length] as Buffer }
      while (!producer.enqueue(topic, record)) await producer.ready()
    }
    await Promise.all(producers.map((producer) => producer.flush()))
  })
  for (const producer of producers) await producer.close()
  await tm.admin.deleteTopic(topic)
  return figures['node CPU-s/GB'] as number
}
