# build.py adds `nav`, from the index in docs/README.md.
site_name: MeshNode
docs_dir: pages
site_dir: site
extra_css: [style.css]
extra_javascript: [{ path: script.js, type: module }]
theme:
  # The default fonts would come from Google.
  font: false
  favicon: icon.svg
  logo: icon.svg
  features: [navigation.footer, content.code.copy]
  palette:
    - media: (prefers-color-scheme)
      toggle: { icon: lucide/sun-moon, name: Switch to light }
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: lucide/sun, name: Switch to dark }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: lucide/moon, name: Follow the system's light or dark scheme }
# Only what GitHub renders too, and with its names for headings.
markdown_extensions:
  - tables
  - pymdownx.highlight: { pygments_lang_class: true }
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
