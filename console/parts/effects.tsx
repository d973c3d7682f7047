/** Presents the server's preview of a change in a `PreviewDialog`. */
import type { ChangePreview } from '../../protocol/gen/tidemark/v1/previews.ts'
import type { Json } from '../api/call.ts'
import type { Presented } from './preview-dialog.tsx'

export interface Previewed {
  readonly preview: Json<ChangePreview> | undefined
}

/** A destructive change requires the user to type `name`. */
export function presentEffects({ preview }: Previewed, name: string): Presented {
  if (preview === undefined) return { effect: null, isDisabled: true }
  const effect = (
    <div class="effects">
      {preview.effects.map((text) => (
        <p key={text}>{text}</p>
      ))}
    </div>
  )
  return preview.destructive ? { effect, isDangerous: true, confirmName: name } : { effect }
}

/** The field of a request that confirms the preview. */
export function confirming({ preview }: Previewed): { readonly confirm: string } {
  return { confirm: preview?.version ?? '' }
}
