import type { VNode } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { rejection, setToken } from '../api/client.ts'
import { Button, Form, TextField } from '../ui/index.ts'

/** The console's sign-in screen, which asks for an API token. `reason` says why the previous token was rejected. */
export function SignIn({ reason }: { reason: string | null }): VNode {
  const [text, setText] = useState('')
  useEffect(() => {
    document.title = 'Sign in · FlockMQ'
    document.querySelector('input')?.focus()
  }, [])
  const submit = () => {
    const given = text.trim()
    if (!/^[ -~]+$/.test(given)) throw new Error('A token has only ASCII characters. Copy it again.')
    setToken(given)
    rejection.set(null)
  }
  return (
    <main class="centered">
      <div class="card sign-in">
        <img src="icon.svg" alt="" width="40" height="40" />
        <h1>Sign in to FlockMQ</h1>
        <Form onSubmit={submit}>
          <TextField
            label="API token"
            errors={/token/}
            error={text === '' ? reason : null}
            type="password"
            required
            mono
            value={text}
            onChange={setText}
          />
          <Button submit variant="primary">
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
