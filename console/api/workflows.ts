/** Reads and changes the runs of workflows through the HTTP API. */
import type { RunDetails, RunStep, RunSummary } from '../../protocol/workflows/views.ts'
import { httpRequest } from './call.ts'
import type { Content } from './records.ts'

export interface RunName {
  readonly workflow: string
  readonly id: string
}

export type Run = RunDetails & Readonly<Record<'input' | 'result', Content | undefined>>
export type Step = RunStep<Content | undefined> & { readonly index: number }

type Members = Readonly<Record<string, unknown>>

/** The topic and the group whose permissions apply to a workflow. */
export function resourceOf(workflow: string): { readonly topic: string; readonly group: string } {
  return { topic: `workflow.${workflow}`, group: `workflow.${workflow}` }
}

export async function listRuns(workflow: string, state: string, cursor: string, signal: AbortSignal) {
  const query = { cursor, ...(state !== '' && { state }) }
  const { runs, next = '' } = JSON.parse(await get(workflow, 'runs', query, signal)) as { runs: RunSummary[]; next?: string }
  return { rows: runs, next }
}

export async function statusOf({ workflow, id }: RunName, signal: AbortSignal): Promise<Run> {
  const text = await get(workflow, 'status', { id }, signal)
  const exact = parseExact(text)
  return { ...(JSON.parse(text) as RunDetails), input: contentOf(exact, 'input'), result: contentOf(exact, 'result') }
}

export async function historyOf({ workflow, id }: RunName, signal: AbortSignal): Promise<Step[]> {
  const text = await get(workflow, 'history', { id }, signal)
  const exact = parseExact(text).steps as Members[]
  return (JSON.parse(text).steps as RunStep[]).map((step, index) => ({ ...step, index, result: contentOf(exact[index] ?? {}, 'result') }))
}

/** `value` is JSON text, or empty for an event without a value. */
export async function signalRun({ workflow, id }: RunName, event: string, value: string, dedupe: string): Promise<void> {
  const fields = JSON.stringify({ id, event, dedupe })
  const body = value === '' ? fields : `${fields.slice(0, -1)},"value":${value}}`
  await httpRequest(pathOf(workflow, 'signal'), { method: 'POST', headers: { 'content-type': 'application/json' }, body })
}

async function get(workflow: string, action: string, query: Record<string, string>, signal: AbortSignal): Promise<string> {
  return (await httpRequest(`${pathOf(workflow, action)}?${new URLSearchParams(query)}`, { signal })).text()
}

function pathOf(workflow: string, action: string): string {
  return `/workflows/${encodeURIComponent(workflow)}/${action}`
}

/** Its numbers keep every digit when they are formatted again. */
function parseExact(text: string): Members {
  return JSON.parse(text, (_, value, context?: { source?: string }) =>
    typeof value === 'number' ? JSON.rawJSON(context?.source ?? '') : value,
  )
}

function contentOf(members: Members, name: string): Content | undefined {
  const base64 = members[`${name}Base64`]
  if (typeof base64 === 'string') return { kind: 'binary', text: base64 }
  return name in members ? { kind: 'text', text: JSON.stringify(members[name]) } : undefined
}
