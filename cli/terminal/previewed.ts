/** The confirmation prompt for a change that the server previews. */
import type { PreviewedChange } from '../../client/index.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { note } from './output.ts'
import { confirm } from './prompt.ts'

/** Whether the user will be asked. With `--yes`, nobody would read a preview, so the command makes its change directly. */
export function isPrompted(options: GlobalOptions): boolean {
  return !options.yes && process.stdin.isTTY
}

/** Prints the effects, asks if the change is destructive, and makes it. */
export async function confirmPreviewed<Result>(action: string, change: PreviewedChange<Result>, options: GlobalOptions): Promise<Result> {
  for (const effect of change.effects) note(effect)
  if (change.destructive) await confirm(action, options)
  return change.confirm()
}
