import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { rejection, setToken } from '../api/client.ts'
import { useLoad } from '../api/index.ts'
import { loadProvider, signInFailure, startSignIn } from '../api/sign-in.ts'
import { useStore } from '../store.ts'
import { Button, Form, Notice, Text, TextField } from '../ui/index.ts'

interface SignInProps {
  /** Why the previous token was rejected. */
  reason: string | null
  /** Whether that token was a session from the OpenID provider. */
  hadSession: boolean
}

/** The console's sign-in screen. It asks for an API token, and offers the node's OpenID provider if there is one. */
export function SignIn({ reason, hadSession }: SignInProps): VNode {
  const { data: provider } = useLoad('provider', loadProvider, { everyMs: null })
  const failure = useStore(signInFailure)
  const [text, setText] = useState('')
  useEffect(() => {
    document.title = 'Sign in · FlockMQ'
    document.querySelector('input')?.focus()
  }, [])
  const submit = () => {
    const given = text.trim()
    if (!/^[ -~]+$/.test(given)) throw new Error('A token has only ASCII characters. Copy it again.')
    setToken(given)
    signInFailure.set(null)
    rejection.set(null)
  }
  const leave = () => startSignIn().catch((error: Error) => signInFailure.set(error.message))
  return (
    <main class="centered">
      <div class="card sign-in">
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to FlockMQ</h1>
        {failure !== null && (
          <Notice tone="bad" title="Sign-in failed.">
            <Text value={failure} max={600} />
          </Notice>
        )}
        {failure === null && hadSession && (
          <Notice title="Your session has ended.">Sign in again to return to the same view.</Notice>
        )}
        {provider && (
          <Button variant="primary" onClick={leave}>
            Sign in with {provider}
          </Button>
        )}
        <Form onSubmit={submit}>
          <TextField
            label="API token"
            errors={/token/}
            error={text === '' && !hadSession ? reason : null}
            type="password"
            required
            mono
            value={text}
            onChange={setText}
          />
          <Button submit {...(!provider && { variant: 'primary' })}>
            Sign in
          </Button>
        </Form>
        <p class="muted">
          After <code>flockmq init</code>, the token is in the file <code>api-token</code>, next to{' '}
          <code>flockmq.yml</code>. Otherwise use <code>api.token</code> from the node’s configuration, the file{' '}
          <code>api-token</code> in its data directory, or a token that an administrator created for you. It is kept
          until you close this tab.
        </p>
      </div>
    </main>
  )
}
