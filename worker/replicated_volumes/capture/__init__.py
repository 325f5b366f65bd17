"""A *capture* reads volumes that are in use, and outputs their files as they were at one instant.

Terms:

- The *moment* is that instant. The containers that write to the volumes are *frozen* (paused) for it.
- The first *walk* reads a volume's files in place. Meanwhile, a *watch* (fanotify) notes which paths change.
  Those paths are *late*.
- The *stage* has temporary copies of the late files, on the volume's own disk if they fit. Each *catch-up
  round* updates the stage. The last round runs while the containers are frozen.
- A database *hold* makes PostgreSQL keep its write-ahead log, so that its data files can be read in place
  while they change. It is unrelated to the data guard's holds.
- A large SQLite file is *followed*: it is read in place too, and only its changed pages are staged.
- The *layers* are the output: up to three tar archives. They have the files of the first walk; the files of a
  *second pass*, which reads databases and large changes; and the rest. A *member* is an entry of an archive.
- The *index* has a *row* for each reusable file, and says which members of the layers are *current*, that is,
  not superseded or deleted. A file's *stamp* is a hash of its times and size. A file with the same stamp as
  in the previous backup's index is not read, and stays in that backup's layers.
- A *small* volume is staged completely, and is output as one plain archive.

Invariant: the length of the freeze and the extra disk space depend on what changes during the capture, and
not on the size of the volumes. An inode number never says that two files are one; an *identity* does.

`session` runs in shoald. It directs a child process, `process`, which does all other work on files.
"""
