/** The login form, shown when the node requires authentication. The token is discarded when the tab closes. */
import { useState } from 'preact/hooks'
import { httpRequest, call, logIn, logOut, wasTokenRejected } from '../api/call.ts'
import { Problem } from '../parts/notices.tsx'

export function LogIn({ logOutError, onDone }: { readonly logOutError: Error | undefined; readonly onDone: () => void }) {
  const [usesToken, setUsesToken] = useState(false)
  const [user, setUser] = useState('')
  const [secret, setSecret] = useState('')
  const [error, setError] = useState<Error>()
  const [hasSessionEnded] = useState(wasTokenRejected)
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    try {
      await (usesToken ? logInWithToken(secret.trim()) : logInWithPassword(user, secret))
      onDone()
    } catch (problem) {
      setError(problem as Error)
    }
  }
  const toggle = (): void => {
    setUsesToken(!usesToken)
    setSecret('')
    setError(undefined)
  }
  return (
    <main class="log-in">
      <form onSubmit={(event) => void submit(event)}>
        <h1>tidemark</h1>
        <Problem error={logOutError}>This tab is logged out, but its session may stay valid for up to an hour.</Problem>
        {hasSessionEnded && (
          <p class="notice" role="status">
            Your session has expired or was revoked. Log in to return to the same page.
          </p>
        )}
        {!usesToken && (
          <label class="field">
            <span>User</span>
            <input value={user} onInput={({ currentTarget }) => setUser(currentTarget.value)} autocomplete="username" required autofocus />
          </label>
        )}
        <label class="field">
          <span>{usesToken ? 'Token' : 'Password'}</span>
          <input
            type="password"
            value={secret}
            onInput={({ currentTarget }) => setSecret(currentTarget.value)}
            autocomplete={usesToken ? 'off' : 'current-password'}
            required
          />
        </label>
        {usesToken && (
          <p>
            Paste an OIDC token, or create one with <code>tidemark token create USER --expires 1d</code>.
          </p>
        )}
        <Problem error={error} />
        <button type="submit" class="primary">
          Log in
        </button>
        <button type="button" class="plain" onClick={toggle}>
          {usesToken ? 'Use a password' : 'Use a token'}
        </button>
      </form>
    </main>
  )
}

async function logInWithPassword(user: string, password: string): Promise<void> {
  const { token } = await call('Access', 'authenticate', { password: { user, password } })
  if (token !== '') logIn(token)
}

async function logInWithToken(token: string): Promise<void> {
  if (!/^[!-~]+$/.test(token)) throw new Error('Invalid token: a token contains only ASCII characters and no spaces.')
  logIn(token)
  try {
    await httpRequest('/console/session')
  } catch (error) {
    logOut()
    throw error
  }
}
