/**
 * Builds `dist/`, the contents of the npm package, and the client-only package in `dist/tidemark-client/`. The library and the server are
 * bundled into a few large files, because resolving and reading individual modules takes a third of the start-up time.
 *
 * `--check` also checks the types, including the declarations of the libraries. That takes most of the build time and does
 * not change the output, so only `.ci/run` does it.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { compiled, output } from './package/bundle.ts'
import { buildClientPackage } from './package/client-package.ts'
import { buildLibrary } from './package/library.ts'
import { buildServer } from './package/server.ts'
import { runTool } from './tools.ts'

for (const directory of [output, compiled]) rmSync(directory, { recursive: true, force: true })
const isCompiled = runTool('tsc', '-p', 'tsconfig.build.json', ...(process.argv.includes('--check') ? [] : ['--noCheck']))
if (isCompiled) {
  buildClientPackage(await buildLibrary())
  await buildServer()
}
rmSync(compiled, { recursive: true, force: true })
const hasConsole = runTool('scripts/console/build.ts', join(output, 'console'))
if (!isCompiled || !hasConsole) process.exitCode = 1
