/**
 * A preload that runs this checkout's benchmarks on the checkout in the working directory, by redirecting their imports from outside
 * scripts/bench/. Forked clients inherit it.
 */
import { registerHooks } from 'node:module'
import { pathToFileURL } from 'node:url'

const benchmarks = new URL('./', import.meta.url).href
const ownRoot = new URL('../../', import.meta.url).href
const measuredRoot = pathToFileURL('./').href

registerHooks({
  resolve(specifier, context, next) {
    const { parentURL = '' } = context
    if (!parentURL.startsWith(benchmarks) || !specifier.startsWith('../')) return next(specifier, context)
    const url = new URL(specifier, parentURL).href
    return next(url.startsWith(benchmarks) ? specifier : measuredRoot + url.slice(ownRoot.length), context)
  },
})
