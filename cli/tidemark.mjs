#!/usr/bin/env node
/**
 * The `tidemark` executable. It is plain JavaScript so that an old Node.js prints a version error instead of a syntax error. It loads
 * `main.ts` in a clone and `main.cjs` in the package.
 */
import module from 'node:module'

// Load `node:fs` with `require` for faster startup. An `import` would evaluate all its properties, one of which loads the stream modules.
const require = module.createRequire(import.meta.url)
const { existsSync } = require('node:fs')
const source = new URL('./main.ts', import.meta.url)
const isClone = existsSync(source)
const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
if (major < 26 || (major === 26 && minor < 15)) {
  const advice = isClone ? 'Run ./tidemark, which uses its own Node' : 'Install a newer Node'
  console.error(`error: tidemark needs Node 26.15 or newer, this is ${process.versions.node}. ${advice}.`)
  process.exit(1)
}
module.enableCompileCache()
const { main } = isClone ? await import(source.href) : require('./main.cjs')
await main(process.argv)
