/**
 * A V8 code cache for the packaged CLI, reused across process starts.
 *
 * Node's own compile cache holds only the code that V8 compiles when it loads a file. Functions are compiled lazily on their first call in
 * every process, which costs about a quarter of the startup time. This cache is captured after startup, so it includes all functions called
 * so far.
 *
 * V8 trusts cached code without validating it. The cache is therefore stored in Node's compile cache directory, its file name contains the
 * digest of the source, and callers must write it atomically.
 */
import { readFileSync } from 'node:fs'
import { getCompileCacheDir } from 'node:module'
import { dirname, join } from 'node:path'
import { Script } from 'node:vm'

/** The CommonJS module wrapper. */
type ModuleWrapper = (exports: unknown, require: NodeJS.Require, module: NodeJS.Module, filename: string, directory: string) => void

export interface CompiledCode {
  readonly directory: string
  readonly name: string
  readonly content: Buffer
}

/**
 * The cache is rewritten only if the new one is at least this many times larger. Every start calls a few functions that earlier starts did
 * not, so the cache would otherwise be rewritten each time.
 */
const GROWTH_MIN = 1.05

const running: { readonly script: Script; readonly name: string; readonly cachedBytes: number }[] = []

/**
 * Runs a bundled source file, using the code cache if there is one. `source` is the name of a file in the same directory as `module`. The
 * build generates that file, wraps its code in one CommonJS module wrapper, and includes its digest in its name.
 */
export function runKept(source: string, module: NodeJS.Module, require: NodeJS.Require): void {
  const name = `tidemark-${source}.compiled`
  const path = join(dirname(module.filename), source)
  const cachedData = readCache(name)
  const script = new Script(readFileSync(path, 'utf8'), { filename: path, ...(cachedData !== undefined && { cachedData }) })
  running.push({ script, name, cachedBytes: script.cachedDataRejected === false ? (cachedData?.length ?? 0) : 0 })
  const program = script.runInThisContext() as ModuleWrapper
  program(module.exports, require, module, path, dirname(path))
}

function readCache(name: string): Buffer | undefined {
  const directory = getCompileCacheDir()
  if (directory === undefined) return undefined
  try {
    return readFileSync(join(directory, name))
  } catch {
    return undefined // first start, or another user's directory: compile from source
  }
}

/**
 * Returns the cache files to write for the next start. If `isStartupComplete` is true, these include replacements for existing files that
 * have grown by `GROWTH_MIN`. Otherwise only missing files are returned, to avoid delaying shutdown.
 */
export function compiledCode(isStartupComplete: boolean): CompiledCode[] {
  const directory = getCompileCacheDir()
  if (directory === undefined) return []
  return running.splice(0).flatMap(({ script, name, cachedBytes: keptBytes }) => {
    if (keptBytes > 0 && !isStartupComplete) return []
    const content = script.createCachedData()
    return content.length < keptBytes * GROWTH_MIN ? [] : [{ directory, name, content }]
  })
}
