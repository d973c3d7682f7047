/** Shows the states of runs and steps, and what they wait for. */
import type { RunWait } from '../../protocol/workflows/views.ts'
import type { RunName } from '../api/workflows.ts'
import { timeInSeconds } from './format.ts'
import { State, type Tone } from './notices.tsx'
import { hrefOf } from './route.ts'

const TONES: Readonly<Record<string, Tone>> = {
  running: 'good',
  completed: 'good',
  retrying: 'warn',
  cancelled: 'warn',
  'timed-out': 'warn',
  failed: 'bad',
  'undo-failed': 'bad',
}

export function RunLabel({ state }: { readonly state: string }) {
  return <State tone={TONES[state] ?? 'idle'}>{state.replace('-', ' ')}</State>
}

export function hrefOfRun({ workflow, id }: RunName): string {
  return hrefOf(['workflows', workflow, id])
}

export function waitText({ name, kind, until, event, job, child }: RunWait): string {
  const subject =
    event !== undefined ? `event ${event}` : job !== undefined ? `the job of ${name}` : child && `run ${child.id} of ${child.workflow}`
  return `${subject ?? `${kind} ${name}`}${until === undefined ? '' : ` until ${timeInSeconds(until)}`}`
}
