# build.py adds `nav`, from the index in docs/README.md.
site_name: MeshNode
docs_dir: pages
site_dir: site
extra_css: [style.css]
theme:
  # The default fonts would come from Google.
  font: false
  features: [navigation.footer]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }
# Only what GitHub renders too, and with its names for headings.
markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }
