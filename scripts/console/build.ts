/**
 * Builds the console's static files: `build.ts DIRECTORY`. Files get maximum compression, because they are built once and served often.
 * Only the Brotli files are kept; the node converts them for clients that do not accept Brotli. The license notices stay plain text.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { brotliCompressSync, constants } from 'node:zlib'
import { build } from 'vite'
import { licensesOf } from '../package/bundle.ts'
import { root } from '../tools.ts'

const output = resolve(process.argv[2] ?? 'dist/console')

/**
 * A temporary build directory for this process. Several nodes may build the console concurrently, and the first to finish renames its
 * directory to `output`.
 */
const draft = `${output}-${process.pid}`

// Force a production build, whatever NODE_ENV this process inherited from the tidemark node. A development build would be a third larger.
process.env['NODE_ENV'] = 'production'
const built = await build({
  root: join(root, 'console'),
  base: './',
  configFile: false,
  logLevel: 'error',
  // JSX is configured here, because the build ignores the settings in tsconfig.json.
  oxc: { jsx: { runtime: 'automatic', importSource: 'preact' } },
  build: {
    outDir: draft,
    emptyOutDir: true,
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    target: 'es2023',
    reportCompressedSize: false,
  },
})
for (const name of readdirSync(draft, { recursive: true, encoding: 'utf8' })) if (/\.\w+$/.test(name)) compress(join(draft, name))
if (!('output' in built)) throw new Error('expected a single bundle from Vite')
writeFileSync(join(draft, 'licenses.txt'), licensesOf(built.output.filter((file) => file.type === 'chunk')))
mkdirSync(dirname(output), { recursive: true })
try {
  renameSync(draft, output)
} catch (error) {
  rmSync(draft, { recursive: true })
  if (!existsSync(output)) throw error
}

function compress(path: string): void {
  const bytes = readFileSync(path)
  writeFileSync(`${path}.br`, brotliCompressSync(bytes, { params: { [constants.BROTLI_PARAM_SIZE_HINT]: bytes.length } }))
  rmSync(path)
}
