<?php

// A Laravel page for php -S that counts a session's visits. It finds Kai at $SERVER.

declare(strict_types=1);

require __DIR__ . '/laravel_app.php';

visit(application(getenv('SERVER')), Illuminate\Http\Request::capture())->send();
