/** The record that a schedule writes. */
import type { Schedule } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { bytesFrom } from '../api/base64.ts'
import type { Json } from '../api/call.ts'
import { textOf } from '../parts/content.ts'
import { Dialog } from '../parts/dialog.tsx'

export function ScheduleRecord({ schedule, onClose }: { readonly schedule: Json<Schedule>; readonly onClose: () => void }) {
  const { name, topic, record, recordHidden } = schedule
  const parts = [
    ['Key', record?.key],
    ...(record?.headers ?? []).map((header) => [`Header ${header.name}`, header.value]),
    ['Value', record?.value],
  ]
  return (
    <Dialog title={`Record of ${name}`} action="Close" onAction={() => Promise.resolve()} onClose={onClose}>
      {recordHidden ? (
        <p>The record is hidden, because you may not read the topic {topic}.</p>
      ) : (
        parts.map(([label, base64], at) => (
          <div key={at} class="field">
            <span>{label}</span>
            <pre tabIndex={0}>{displayed(base64)}</pre>
          </div>
        ))
      )}
    </Dialog>
  )
}

function displayed(base64: string | undefined): string {
  if (base64 === undefined) return 'null'
  // A schema id is valid UTF-8, but not printable.
  const isBinary = /[\0\uFFFD]/.test(new TextDecoder().decode(bytesFrom(base64)))
  return textOf({ kind: 'binary', text: base64 }, isBinary ? 'Hex' : 'JSON')
}
