/** The page of one user: password, tokens and ACLs. */
import { useState } from 'preact/hooks'
import type { TokenDescription } from '../../protocol/gen/tidemark/v1/access.ts'
import { call, checked, type Json } from '../api/call.ts'
import { setPassword } from '../api/passwords.ts'
import { usePermissions } from '../api/session.ts'
import { useRecheck } from '../api/use-recheck.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { confirming, type Previewed, presentEffects } from '../parts/effects.tsx'
import { Choice, PasswordField, TextField } from '../parts/field.tsx'
import { numberOf, time } from '../parts/format.ts'
import { Figure, Head, Loading, Problem } from '../parts/notices.tsx'
import { PreviewDialog } from '../parts/preview-dialog.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { Secret } from '../parts/secret.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { Rules } from './rules.tsx'
import { passwordOf, type User } from './users.tsx'

type Token = Json<TokenDescription>

const TOKENS: readonly Column<Token>[] = [
  { title: 'Token', isWide: true, value: ({ name }) => name },
  { title: 'Type', value: ({ isAccessKey }) => (isAccessKey ? 'access key' : 'bearer') },
  { title: 'Created', value: ({ createdMs }) => numberOf(createdMs), cell: ({ createdMs }) => time(createdMs) },
  {
    title: 'Expires',
    value: ({ expiresMs }) => numberOf(expiresMs) || Number.POSITIVE_INFINITY,
    cell: ({ expiresMs }) => (numberOf(expiresMs) === 0 ? 'never' : time(expiresMs)),
  },
]

type Change = 'password' | 'token' | 'remove' | { readonly revoked: Token }

async function loadUser(user: string, signal?: AbortSignal): Promise<User> {
  const [found] = (await call('Access', 'describeUsers', { users: [user] }, { signal })).users
  return found?.error?.code === 'UNKNOWN_USER' ? found : checked(found)
}

export function UserPage({ user }: { readonly user: string }) {
  const { value, error } = useLoaded((signal) => loadUser(user, signal), [user])
  const { canChange } = usePermissions()
  const [change, setChange] = useState<Change>()
  const [newToken, setNewToken] = useState('')
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const mayChange = canChange('alter', 'cluster')
  const isWildcard = user === '*'
  const exists = !isWildcard && value.error === undefined
  const revoke: Column<Token> = {
    title: 'Actions',
    value: () => undefined,
    cell: (token) => (
      <button type="button" class="small" aria-label={`Revoke ${token.name}`} onClick={() => setChange({ revoked: token })}>
        Revoke …
      </button>
    ),
  }
  const props = { user: value, onClose: () => setChange(undefined) }
  return (
    <>
      <Head title={isWildcard ? 'All users' : user}>
        {mayChange && exists && (
          <>
            <button type="button" onClick={() => setChange('password')}>
              New password …
            </button>
            <button type="button" onClick={() => setChange('token')}>
              New token …
            </button>
            <button type="button" onClick={() => setChange('remove')}>
              Delete …
            </button>
          </>
        )}
      </Head>
      <Problem error={error} />
      {!isWildcard && !exists && <p class="notice warn">Unknown user: no password, token or ACL has this name.</p>}
      {exists && (
        <>
          <dl class="figures">
            <Figure label="Password">{passwordOf(value)}</Figure>
          </dl>
          {newToken !== '' && <Secret label="Token" value={newToken} onClose={() => setNewToken('')} />}
          <h2>Tokens</h2>
          <Table
            label="Tokens"
            columns={mayChange ? [...TOKENS, revoke] : TOKENS}
            rows={value.tokens}
            keyOf={({ name }) => name}
            empty="No tokens."
          />
        </>
      )}
      <h2>ACLs</h2>
      <Rules user={user} />
      {change === 'password' && <PasswordDialog {...props} />}
      {change === 'token' && <TokenDialog {...props} onCreated={setNewToken} />}
      {change === 'remove' && <RemoveDialog {...props} />}
      {typeof change === 'object' && <RevokeDialog {...props} token={change.revoked} />}
    </>
  )
}

interface ChangeProps {
  readonly user: User
  readonly onClose: () => void
}

function PasswordDialog({ user: { user, passwords }, onClose }: ChangeProps) {
  const [password, setText] = useState('')
  const [ifAbsent] = useState(passwords.length === 0)
  const change = (): Promise<void> => setPassword(user, password, { ifAbsent })
  return (
    <Dialog title={`New password for ${user}`} action="Set" onAction={change} onClose={onClose} isDisabled={password === ''}>
      <PasswordField label="Password" value={password} onValue={setText} />
      {passwords.length > 0 && <p>Clients that authenticated with the old password are rejected within a second. Tokens remain valid.</p>}
    </Dialog>
  )
}

const DAY_MS = 86_400_000
const LIFETIMES = { 30: '30 days', 90: '90 days', 365: '1 year', 0: 'no expiry' } as const

function TokenDialog({ user: { user }, onClose, onCreated }: ChangeProps & { readonly onCreated: (token: string) => void }) {
  const [name, setName] = useState('')
  const [days, setDays] = useState('90')
  const create = async (): Promise<void> => {
    const expiresMs = days === '0' ? 0 : Date.now() + Number(days) * DAY_MS
    onCreated((await call('Access', 'createToken', { user, name, expiresMs })).token)
  }
  return (
    <Dialog title={`New token for ${user}`} action="Create" onAction={create} onClose={onClose} isDisabled={name === ''}>
      <div class="row">
        <TextField label="Name" value={name} onValue={setName} />
        <Choice label="Valid for" value={days} onValue={setDays} options={LIFETIMES} />
      </div>
      <p>The token has all permissions of {user} and is shown only once, when it is created.</p>
    </Dialog>
  )
}

function RevokeDialog({ user: { user }, token, onClose }: ChangeProps & { readonly token: Token }) {
  const { name } = token
  const recheck = useRecheck(token, ['createdMs'], async () => (await loadUser(user)).tokens.find((one) => one.name === name))
  const revoke = () => recheck().then(() => call('Access', 'removeToken', { user, name }))
  return (
    <Dialog title={`Revoke ${name}`} action="Revoke" onAction={revoke} onClose={onClose} isDangerous confirmName={name}>
      <p>Clients that use this token are rejected within a second.</p>
    </Dialog>
  )
}

function RemoveDialog({ user: { user }, onClose }: ChangeProps) {
  return (
    <PreviewDialog<Previewed>
      title={`Delete ${user}`}
      action="Delete"
      preview={(signal) => call('Previews', 'deleteUser', { user }, { signal })}
      keys={[user]}
      present={(previewed) => presentEffects(previewed, user)}
      onAction={(previewed) => call('Previews', 'deleteUser', { user, ...confirming(previewed) }).then(() => go(hrefOf(['access'])))}
      onClose={onClose}
      isDangerous
    />
  )
}
