/**
 * Keeps a running node from mixing its code with that of a version that was installed over its files. Loaded code keeps working, and
 * whatever would load more fails with one error that asks for a restart.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { isBuiltin, registerHooks } from 'node:module'
import { join } from 'node:path'
import { systemCodeOf } from './runtime.ts'

let check = (): void => {}

/**
 * From now on, loading a module in this thread throws `refusal()` if the installation has changed. `directory` has the node's code, and is
 * two levels below `package.json`. The hooks affect the whole process, so a node inside an application must not call this.
 */
export function guardInstallation(directory: string, refusal: () => Error): void {
  const started = fingerprintOf(directory)
  check = () => {
    if (fingerprintOf(directory) !== started) throw refusal()
  }
  registerHooks({
    // A module that is already loaded is resolved again, so only a failure counts.
    resolve(specifier, context, next) {
      try {
        return next(specifier, context)
      } catch (error) {
        check()
        throw error
      }
    },
    load(url, context, next) {
      if (!isBuiltin(url)) check()
      return next(url, context)
    },
  })
}

/** Throws if the guarded installation has changed. For worker threads, whose modules the hooks do not see. */
export function checkInstallation(): void {
  check()
}

/** The names of the bundled files contain hashes, so two builds of one version also differ. Undefined if the files are gone. */
function fingerprintOf(directory: string): string | undefined {
  try {
    const bundled = readdirSync(directory).filter((name) => name.endsWith('.cjs'))
    return [readFileSync(join(directory, '../../package.json'), 'utf8'), ...bundled.sort()].join('\n')
  } catch (error) {
    if (systemCodeOf(error) === 'ENOENT') return undefined
    throw error
  }
}
