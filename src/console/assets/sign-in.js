// A sign-in link has its token in the fragment, which browsers send to no server. The token also leaves the address bar.
if (location.hash.startsWith('#token=')) {
  const token = location.hash.slice('#token='.length);
  history.replaceState(null, '', location.pathname + location.search);
  const field = document.querySelector('form[action^="/sign-in"] #token');
  if (field) {
    field.value = token;
    // On a shared console, a link must not sign its reader in as somebody else without a click.
    if (['127.0.0.1', '[::1]', 'localhost'].includes(location.hostname)) field.form.submit();
  }
}
