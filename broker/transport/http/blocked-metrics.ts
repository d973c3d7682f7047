/** Renders a gauge that says which resources are blocked. */
import type { TopicFilter } from '../../access/topic-visibility.ts'
import { familyLines } from '../../telemetry/metrics.ts'

/** Renders at most `max` series. Blocked resources come first, so that the limit does not hide them from alerts. */
export function blockedLines<Status extends { readonly topic: string; readonly error: string | undefined }>(
  family: { readonly name: string; readonly help: string },
  statuses: readonly Status[],
  { isShown, max }: { readonly isShown: TopicFilter; readonly max: number },
  labels: (status: Status) => Readonly<Record<string, string>>,
): string {
  const read = ({ error }: Status): number => Number(error !== undefined)
  const shown = statuses
    .filter(({ topic }) => isShown(topic))
    .sort((a, b) => read(b) - read(a))
    .slice(0, max)
  return shown.length === 0 ? '' : `${familyLines([{ ...family, read }], shown, labels).join('\n')}\n`
}
