/** Preload module (`node --import`). Injects the mutant named by TIDEMARK_MUTANT when Node loads the affected file. */
import { registerHooks } from 'node:module'
import { pathToFileURL } from 'node:url'
import { mutatedSource } from './mutated-source.ts'

const mutated = mutatedSource(process.env.TIDEMARK_MUTANT)

if (mutated !== undefined) {
  const mutatedUrl = pathToFileURL(mutated.path).href
  registerHooks({
    load(url, context, nextLoad) {
      const loaded = nextLoad(url, context)
      return url === mutatedUrl ? { ...loaded, source: mutated.source } : loaded
    },
  })
}
