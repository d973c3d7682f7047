/** The dialog that sets the compatibility level of a subject. */
import { useState } from 'preact/hooks'
import { setLevel } from '../api/schemas.ts'
import { usePermissions } from '../api/session.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice } from '../parts/field.tsx'

const LEVELS = ['BACKWARD', 'FORWARD', 'FULL'].flatMap((level) => [level, `${level}_TRANSITIVE`])
const OPTIONS = { '': 'The global level', ...Object.fromEntries([...LEVELS, 'NONE'].map((level) => [level, level])) }

interface Props {
  readonly subject: string
  readonly current: string | undefined
}

export function CompatibilityButton({ subject, current = '' }: Props) {
  const [level, select] = useState<string>()
  if (!usePermissions({ subject }).canChange('alter-configs', 'subject')) return null
  return (
    <>
      <button type="button" onClick={() => select(current)}>
        Set compatibility …
      </button>
      {level !== undefined && (
        <Dialog
          title={`Compatibility of ${subject}`}
          action="Save"
          onAction={() => setLevel(subject, level)}
          onClose={() => select(undefined)}
        >
          <Choice label="Level" value={level} onValue={select} options={OPTIONS} />
          <p>{effectOf(level)} Existing versions are not checked again.</p>
        </Dialog>
      )}
    </>
  )
}

function effectOf(level: string): string {
  if (level === '') return 'The subject follows the level of the registry.'
  if (level === 'NONE') return 'New versions are not checked, so consumers may be unable to read their records.'
  const earlier = level.endsWith('TRANSITIVE') ? 'all earlier versions' : 'the latest version'
  if (level.startsWith('FORWARD')) return `The records of a new version must be readable with ${earlier}.`
  return `A new version must be able to read the records of ${earlier}${level.startsWith('FULL') ? ', and vice versa' : ''}.`
}
