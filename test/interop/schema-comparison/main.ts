/**
 * Generates schemas, evolutions and values, and compares acceptance, compatibility and decoded values with independent implementations,
 * which it installs. The exit status is 1 if there is a difference that the manual does not list.
 *
 *   node scripts/run.mjs test/interop/schema-comparison/main.ts [--cases 10000] [--seed 1] [avro] [json] [protobuf]
 */
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import type { Comparison } from './contract.ts'

const FORMATS = ['avro', 'json', 'protobuf']
const PRINTED_DIFFERENCES_MAX = 10

const { values: flags, positionals: names } = flagsOf({
  allowPositionals: true,
  options: { cases: { type: 'string', default: '10000' }, seed: { type: 'string', default: '1' } },
})
knownOf('format', names, FORMATS)
const seeds = Array.from({ length: Number(flags.cases) }, (_, at) => Number(flags.seed) + at)

for (const format of names.length === 0 ? FORMATS : names) {
  const { compare } = (await import(`./${format}/compare.ts`)) as { compare: Comparison }
  const counts = new Map<string, number>()
  const count = (label: string): void => void counts.set(label, (counts.get(label) ?? 0) + 1)
  let differences = 0
  await compare(seeds, {
    agree: (check) => count(`equal: ${check}`),
    known: (reason) => count(`known difference: ${reason}`),
    differ(seed, description) {
      if (++differences > PRINTED_DIFFERENCES_MAX) return
      console.log(`FOUND ${description}\n  node scripts/run.mjs test/interop/schema-comparison/main.ts ${format} --cases 1 --seed ${seed}`)
    },
  })
  for (const label of [...counts.keys()].sort()) console.log(`${String(counts.get(label)).padStart(8)} ${label}`)
  console.log(`${format}: ${seeds.length} cases, ${differences} unlisted differences`)
  if (differences > 0 || counts.size === 0) process.exitCode = 1
}
