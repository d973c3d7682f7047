/**
 * Keeps the code of the outbox and of processors out of applications that use neither. Their factories are synchronous, so the source cannot
 * load them with `import()`. In the bundle, each is an entry point that its first call requires.
 */
import { join } from 'node:path'
import type { Plugin } from 'rolldown'
import { compiled } from './bundle.ts'

const FACTORIES = [
  { name: 'postgresOutbox', source: 'client/outbox/postgres.js', entry: 'library/postgres-outbox' },
  { name: 'sqliteOutbox', source: 'client/outbox/sqlite.js', entry: 'library/sqlite-outbox' },
  { name: 'createProcessor', source: 'client/processor/processor.js', entry: 'library/processor' },
]

const STUB = '\0deferred:'

export const DEFERRED_ENTRIES = Object.fromEntries(FACTORIES.map(({ source, entry }) => [entry, join(compiled, source)]))

export const DEFER_FACTORIES: Plugin = {
  name: 'defer-factories',
  resolveId(id, importer) {
    if (importer === undefined) return null
    if (importer.startsWith(STUB)) return { id, external: true }
    const factory = FACTORIES.find(({ source }) => join(compiled, source) === join(importer, '..', id))
    return factory === undefined ? null : STUB + factory.name
  },
  load(id) {
    const { name, entry } = FACTORIES.find((factory) => STUB + factory.name === id) ?? {}
    return name === undefined ? null : `export function ${name}(...given) { return require("../${entry}.cjs").${name}(...given) }`
  },
}
