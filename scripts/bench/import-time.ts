/**
 * Compares the CPU time of loading the built library with that of kafkajs. Run `npm run build` first. Each sample is a new process without
 * a compile cache. Exits with status 1 if an import costs more than that of kafkajs.
 *
 *     node scripts/run.mjs scripts/bench/import-time.ts [--runs 15]
 *
 * The library loads its gRPC transport in `connect`, so the last row also connects to a node and requests the cluster's metadata.
 */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { startTidemark } from '../../testing/index.ts'
import { countOf, flagsOf } from '../flags.ts'
import { root } from '../tools.ts'
import { median } from './harness.ts'

const runs = countOf('runs', flagsOf({ options: { runs: { type: 'string', default: '15' } } }).values.runs, 1)

await using node = await startTidemark()
const ratios = [
  await compare('import', "await import('tidemark')", "await import('kafkajs')"),
  await compare('require', "require('tidemark')", "require('kafkajs')"),
]
await compare(
  'import and connect',
  `await (await import('tidemark')).connect('${node.address}')`,
  `const admin = new (await import('kafkajs')).Kafka({ brokers: ['${node.address}'] }).admin()
  await admin.connect()
  await admin.describeCluster()`,
)
if (Math.max(...ratios) > 1) process.exitCode = 1

/** Runs both programs in alternation, prints their median CPU times, and returns the ratio. */
async function compare(title: string, tidemark: string, kafkajs: string): Promise<number> {
  const ours: number[] = []
  const theirs: number[] = []
  for (let run = 0; run < runs; run++) {
    ours.push(await cpuMs(tidemark))
    theirs.push(await cpuMs(kafkajs))
  }
  const ratio = median(ours) / median(theirs)
  console.log(`${title}: tidemark ${median(ours).toFixed(0)} ms, kafkajs ${median(theirs).toFixed(0)} ms, ratio ${ratio.toFixed(2)}`)
  return ratio
}

async function cpuMs(code: string): Promise<number> {
  const program = `(async () => {
    const before = process.cpuUsage()
    ${code}
    const { user, system } = process.cpuUsage(before)
    process.stdout.write(String((user + system) / 1000), () => process.exit())
  })()`
  const env = { ...process.env, NODE_DISABLE_COMPILE_CACHE: '1' }
  return Number((await promisify(execFile)(process.execPath, ['-e', program], { cwd: root, env })).stdout)
}
