/** `npm run example -- <name>`: runs `examples/<name>.ts` from the sources of this clone. */
import { readdirSync } from 'node:fs'
import './resolve.ts'

const directory = new URL('../', import.meta.url)
const names = readdirSync(directory).flatMap((file) => (file.endsWith('.ts') ? [file.slice(0, -'.ts'.length)] : []))
const [name, ...extra] = process.argv.slice(2)
const usage = `Usage: npm run example -- <name>\nExamples: ${names.join(', ')}`

if (name === undefined || name === '--help') console.log(usage)
else if (!names.includes(name) || extra.length > 0) {
  console.error(`There is no example named ${JSON.stringify([name, ...extra].join(' '))}.\n${usage}`)
  process.exitCode = 2
} else {
  // Processes that the example forks inherit these flags.
  process.execArgv.push('--import', import.meta.resolve('./resolve.ts'))
  await import(new URL(`${name}.ts`, directory).href)
}
