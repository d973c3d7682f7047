/**
 * Compares tidemark with other servers in one run. The servers take turns, so that changes in machine load affect them equally.
 *
 *   node scripts/run.mjs scripts/bench/peers/main.ts [--rounds 5] [--seconds 2] [--only kafka] [--json out.json] [--publish]
 *
 * README.md describes how the servers are installed and configured. Those that are not installed are reported and skipped.
 */
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { peerTable } from '../../performance-tables.ts'
import { buildPackage, inDirectory } from '../harness.ts'
import { beginReport, saveReport } from '../report.ts'
import { COLUMNS, Comparison } from './comparison.ts'

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '2' },
    only: { type: 'string', default: '' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const seconds = countOf('seconds', values.seconds, 1)
if (values.publish === true && (values.only !== '' || rounds < 5)) refuse('only a whole run of five rounds or more can be published')

buildPackage()
const report = beginReport()
console.log(report.heading)
const columns = COLUMNS.filter(({ name }) => name.toLowerCase().includes(values.only.toLowerCase()))
for (const { name, peer } of columns) console.log(`${name}: ${peer.version() ?? 'not installed'}`)

const installed = columns.filter(({ peer }) => peer.version() !== undefined)
if (values.publish === true && installed.length < columns.length)
  refuse('--publish requires all servers; see scripts/bench/peers/README.md')
const figures = await inDirectory((directory) => new Comparison(installed, directory, seconds).run(rounds))
const servers = installed.map(({ name, peer }) => ({ column: name, version: peer.version() ?? '', syncing: peer.syncing }))
const found = report.finish({ servers, figures })
console.log(`\n${peerTable(found, 'with ranges')}`)
saveReport('peers', found, values)
process.exit()
