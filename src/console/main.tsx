import { render } from 'preact'
import { loadAccessTable } from './api/session.ts'
import { finishSignIn } from './api/sign-in.ts'
import { App } from './shell/app.tsx'
import { applyTheme } from './shell/theme.ts'

applyTheme()
const root = document.getElementById('app')!
Promise.all([loadAccessTable(), finishSignIn()]).then(
  () => render(<App />, root),
  (error: Error) => render(<p role="alert">Cannot load the console ({error.message}). Reload the page.</p>, root),
)
