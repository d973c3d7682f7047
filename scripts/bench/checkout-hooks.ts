/**
 * A preload that runs this checkout's benchmarks on the checkout in the working directory, by redirecting their imports from outside
 * scripts/bench/. Forked clients inherit it. A file that has moved is imported from its path in that checkout.
 */
import { existsSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { pathToFileURL } from 'node:url'

const benchmarks = new URL('./', import.meta.url).href
const ownRoot = new URL('../../', import.meta.url).href
const measuredRoot = pathToFileURL('./').href

/** The paths of imported files up to 0.3.0, by their current path. */
const EARLIER_PATHS: Readonly<Record<string, string>> = {
  'protocol/grpc/grpc-dial.ts': 'protocol/grpc-dial.ts',
}

registerHooks({
  resolve(specifier, context, next) {
    const { parentURL = '' } = context
    if (!parentURL.startsWith(benchmarks) || !specifier.startsWith('../')) return next(specifier, context)
    const url = new URL(specifier, parentURL).href
    // The table of codecs only prepares input, and earlier checkouts do not have it.
    if (url.startsWith(benchmarks) || url.endsWith('/protocol/compression/compression.ts')) return next(specifier, context)
    const path = url.slice(ownRoot.length)
    return next(measuredRoot + (existsSync(path) ? path : (EARLIER_PATHS[path] ?? path)), context)
  },
})
