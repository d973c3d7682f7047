/** Runs the examples of docs/operations/declarative-configuration.md. Its topics get no records, so its webhook sends nothing. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ROOT, Terminal } from './terminal.ts'

it('the examples of declarative configuration work', async (context) => {
  if (process.platform === 'win32') context.skip('needs a shell')
  const terminal = new Terminal()
  onTestFinished(() => terminal.close())
  const [address = ''] = await terminal.startDev(1)
  const page = readFileSync(join(ROOT, 'docs/operations/declarative-configuration.md'), 'utf8')
  let output = ''
  for (const [, language = '', code = ''] of page.matchAll(/^```(\w+)\n(.*?)^```$/gms))
    output += await terminal.run(
      language === 'yaml' ? { language: 'sh', code: `cat > cluster.yaml <<'END'\n${code}END` } : { language, code },
      address,
    )
  for (const part of ['+ topic orders\n    partitions: 6', '+ route large', 'exit status 11', "[ 'create refunds' ]"])
    expect(output).toContain(part)
})
