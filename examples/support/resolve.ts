/** Resolves the entry points of `tidemark` to the sources of this clone, so that the examples run without a build. */
import { registerHooks } from 'node:module'

const SOURCES = new Map([
  ['tidemark', import.meta.resolve('../../client/index.ts')],
  ['tidemark/streams', import.meta.resolve('../../client/streams/index.ts')],
  ['tidemark/schemas', import.meta.resolve('../../client/schemas/index.ts')],
  ['tidemark/testing', import.meta.resolve('../../testing/index.ts')],
])

registerHooks({ resolve: (specifier, context, next) => next(SOURCES.get(specifier) ?? specifier, context) })
