/** The public API of `tidemark/streams`: handlers for `Tidemark.processor`. */
export { isFrom, type JoinOptions, join, type LookupOptions, lookup } from './joins.ts'
export { hopping, type SessionOptions, sessions, tumbling, type Window, type WindowOptions } from './windows.ts'
