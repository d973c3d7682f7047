/** `npm test`: runs the fast test projects. With a path or `--project` as the first argument, runs that selection, whether fast or slow. */
import { FAST_PROJECTS } from '../test/suites.ts'
import { runTool } from './tools.ts'

const args = process.argv.slice(2)
const hasSelection = /^([^-]|--project\b)/.test(args[0] ?? '')
const projects = hasSelection ? [] : FAST_PROJECTS.map((name) => `--project=${name}`)

if (!runTool('vitest', 'run', ...projects, ...args)) process.exitCode = 1
