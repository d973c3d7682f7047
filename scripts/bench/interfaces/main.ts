/**
 * Times each feature through each of its interfaces, and compares each cell with the best one of its row.
 *
 *   npm run bench -- interfaces                          all cells, about two minutes for one node and again for three
 *   npm run bench -- interfaces work stomp amqp 100B     only these features, interfaces, sizes or modes
 *
 * `--nodes` selects one cluster size, `--seconds` is the duration of a cell, and `--no-build` uses the existing build. `--checkout` runs
 * the nodes and the command of another built checkout. docs/internals/testing.md describes the method.
 */
import { join, resolve } from 'node:path'
import { connect } from '../../../client/index.ts'
import { ClusterProcess } from '../../../test/support/cluster-process.ts'
import { countOf, flagsOf, knownOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory } from '../harness.ts'
import { beginReport, markdown, show } from '../report.ts'
import type { FeatureName, Interface } from './cell.ts'
import { cli } from './cli.ts'
import { amqp, stomp, stompOverWebSocket } from './exchanges.ts'
import { FEATURES } from './features.ts'
import { http, httpStream, sqs } from './http.ts'
import { kafka } from './kafka.ts'
import { library, route } from './library.ts'
import { type Bench, measureRow, type Row, SIZES } from './measure.ts'
import type { Measurement } from './meter.ts'

const INTERFACES = { library, cli, http, 'http-stream': httpStream, kafka, amqp, stomp, 'stomp-ws': stompOverWebSocket, sqs, route }
type InterfaceName = keyof typeof INTERFACES

const DIMENSIONS = {
  features: Object.keys(FEATURES) as FeatureName[],
  interfaces: Object.keys(INTERFACES) as InterfaceName[],
  sizes: Object.keys(SIZES) as Row['size'][],
  modes: ['singly', 'bulk'] as const,
}

const WORST_COUNT = 20

interface Measured extends Measurement {
  readonly via: InterfaceName
}

interface Compared extends Measured {
  readonly row: string
  readonly startsProcesses: boolean
  readonly best: Measured
}

export async function compareInterfaces(args: readonly string[]): Promise<void> {
  const { values, positionals: words } = flagsOf({
    args: [...args],
    options: {
      nodes: { type: 'string' },
      seconds: { type: 'string', default: '0.4' },
      checkout: { type: 'string' },
      'no-build': { type: 'boolean' },
    },
    allowPositionals: true,
  })
  knownOf('feature, interface, size or mode', words, Object.values(DIMENSIONS).flat())
  const seconds = Number(values.seconds)
  if (!(seconds > 0 && seconds <= 60)) refuse(`--seconds is a number above 0 and up to 60, not ${values.seconds}`)
  const nodeCounts = values.nodes === undefined ? [1, 3] : [countOf('nodes', values.nodes, 1)]
  const rows = selectRows(words)
  if (rows.length === 0) refuse(`no cell matches ${words.join(' ')}`)
  if (values.checkout === undefined && values['no-build'] !== true) buildPackage()
  const program = join(resolve(values.checkout ?? join(import.meta.dirname, '../../..')), 'dist/cli/tidemark.mjs')
  console.log(`${beginReport().heading}\n\nrecords/s (share of the best; CPU time per record of the nodes + the client, in µs)`)
  const cells: Compared[] = []
  for (const count of nodeCounts)
    await withCluster(count, program, async (cluster) => {
      for (const [row, names] of rows) cells.push(...(await compareRow({ ...cluster, program, seconds }, row, names)))
    })
  console.log(`\n${worstOf(cells)}`)
}

/** A dimension that no word names is selected completely. */
function selectRows(words: readonly string[]): [Row, InterfaceName[]][] {
  const chosen = <T extends string>(all: readonly T[]): readonly T[] =>
    all.some((one) => words.includes(one)) ? all.filter((one) => words.includes(one)) : all
  const supports = ({ drivers, onlyMode }: Interface, { feature, mode }: Row): boolean =>
    feature in drivers && (onlyMode?.[feature] ?? mode) === mode
  return chosen(DIMENSIONS.features)
    .flatMap((feature) => chosen(DIMENSIONS.sizes).flatMap((size) => chosen(DIMENSIONS.modes).map((mode) => ({ feature, size, mode }))))
    .map((row): [Row, InterfaceName[]] => [row, chosen(DIMENSIONS.interfaces).filter((name) => supports(INTERFACES[name], row))])
    .filter(([, names]) => names.length > 0)
}

function withCluster(count: number, program: string, use: (cluster: Pick<Bench, 'tm' | 'nodes'>) => Promise<void>): Promise<void> {
  return inDirectory(async (directory) => {
    const cluster = await ClusterProcess.start(directory, count, { TIDEMARK_LOG_LEVEL: 'warn', TIDEMARK_GROUPS_JOIN_DELAY: '0' }, program)
    try {
      await using tm = await connect(cluster.addresses)
      await use({ tm, nodes: cluster.nodes })
    } finally {
      await cluster.stop('SIGKILL')
    }
  })
}

/** Measures and prints a row. A cell with confirmed acknowledgements is compared only with others that have them. */
async function compareRow(bench: Bench, row: Row, names: readonly InterfaceName[]): Promise<Compared[]> {
  const name = `${row.feature} ${row.size} ${row.mode} --nodes ${bench.nodes.length}`
  process.stdout.write(`\n${name}\n`)
  const interfaces = names.map((via) => INTERFACES[via])
  const measured = (await measureRow(bench, row, interfaces)).map((found, at) => ({ ...found, via: names[at] as InterfaceName }))
  const isWeak = ({ via }: Measured): boolean => row.feature === 'work' && INTERFACES[via].hasUnconfirmedAcks === true
  return measured.map((cell) => {
    const best = measured.filter((other) => isWeak(cell) || !isWeak(other)).reduce((a, b) => (b.rate > a.rate ? b : a))
    console.log(`  ${cell.via.padEnd(12)}${show(cell.rate).padStart(8)} (${(cell.rate / best.rate).toFixed(3)}; ${cpuOf(cell)})`)
    return { ...cell, row: name, best, startsProcesses: INTERFACES[cell.via].startsProcesses?.(row.feature, row.mode) === true }
  })
}

function cpuOf({ nodeMicros, clientMicros }: Measurement): string {
  return `${show(nodeMicros)} + ${show(clientMicros)}`
}

/** Omits the cells that start a process per record, which would fill the list. */
function worstOf(cells: readonly Compared[]): string {
  const shareOf = ({ rate, best }: Compared): number => rate / best.rate
  const rows = cells
    .filter((cell) => shareOf(cell) < 1 && !cell.startsProcesses)
    .toSorted((a, b) => shareOf(a) - shareOf(b))
    .slice(0, WORST_COUNT)
    .map((cell) => [`${cell.via} ${cell.row}`, show(cell.rate), shareOf(cell).toFixed(3), cpuOf(cell), cell.best.via, cpuOf(cell.best)])
  return markdown(['worst cells', 'records/s', 'share', 'CPU µs: nodes + client', 'best', 'its CPU µs'], rows)
}
