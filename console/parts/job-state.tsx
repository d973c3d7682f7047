/** The label of a job's state, as `DescribeJobs` or `PeekJobs` reports it. */
import { State, type Tone } from './notices.tsx'

const TONES: Readonly<Record<string, Tone>> = { running: 'good', completed: 'good', delayed: 'warn', cancelled: 'warn', failed: 'bad' }

export function JobState({ state }: { readonly state: string }) {
  return <State tone={TONES[state] ?? 'idle'}>{state === 'expired' ? 'result expired' : state}</State>
}
