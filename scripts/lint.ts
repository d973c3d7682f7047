/**
 * Runs the static checks: formatting, lint rules, and whether generated files are up to date. `--fix` formats first. Rules that these tools
 * cannot express, such as the import rules, are in test/architecture/repository.test.ts.
 */
import { runTool } from './tools.ts'

const CHECKS: readonly { readonly what: string; readonly run: () => boolean; readonly advice: string }[] = [
  { what: 'format', run: () => runTool('biome', 'format', '.'), advice: 'npm run lint -- --fix' },
  { what: 'rules', run: () => runTool('oxlint', '--type-aware', '--deny-warnings', '.'), advice: 'fix the problems listed above' },
  { what: 'proto', run: () => runTool('buf', 'lint', 'protocol/proto'), advice: 'fix the .proto files listed above' },
  { what: 'generated code', run: () => runTool('scripts/gen-proto.ts', '--check'), advice: 'npm run gen' },
  { what: 'generated pages', run: () => runTool('scripts/gen-docs.ts', '--check'), advice: 'node scripts/run.mjs scripts/gen-docs.ts' },
  {
    what: 'lock file',
    run: () => runTool('scripts/complete-lock.ts', '--check'),
    advice: 'node scripts/run.mjs scripts/complete-lock.ts',
  },
]

if (process.argv.includes('--fix')) runTool('biome', 'format', '--write', '.')

const failed = CHECKS.filter((check) => !check.run())
for (const { what, advice } of failed) console.error(`lint: ${what} failed: ${advice}`)
if (failed.length === 0) console.log(`lint: ${CHECKS.map(({ what }) => what).join(', ')} are fine`)
else process.exitCode = 1
